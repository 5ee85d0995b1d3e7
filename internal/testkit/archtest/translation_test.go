package archtest

import (
	"io/fs"
	"os"
	"regexp"
	"slices"
	"testing"
)

var (
	fencedBlock = regexp.MustCompile("(?ms)^```.*?^```$")
	// A comment of Go or the shell has white space on both sides of its marker, unlike the slashes of a URL.
	lineComment = regexp.MustCompile(`\s(//|#) .*`)
)

// codeWithoutComments returns a page's code blocks without their comments, which a translation may change.
func codeWithoutComments(page string) (blocks []string) {
	for _, code := range fencedBlock.FindAllString(page, -1) {
		blocks = append(blocks, lineComment.ReplaceAllString(code, ""))
	}
	return blocks
}

// Only the English tutorial is built and run, so its translation must show the same code and commands.
func TestTranslationsHaveTheSameCode(t *testing.T) {
	t.Parallel()
	files := os.DirFS(moduleRoot(t))
	codeOf := func(name string) []string {
		text, err := fs.ReadFile(files, name)
		if err != nil {
			t.Fatal(err)
		}
		return codeWithoutComments(string(text))
	}
	for _, page := range []string{"README", "docs/getting-started"} {
		english := codeOf(page + ".md")
		chinese := codeOf(page + ".zh-CN.md")
		if len(english) == 0 || len(chinese) != len(english) {
			t.Errorf("%s.md has %d code blocks, and its translation has %d", page, len(english), len(chinese))
			continue
		}
		for i, want := range english {
			if chinese[i] != want {
				t.Errorf("code block %d of %s.zh-CN.md is\n%s\nbut the English page has\n%s", i+1, page, chinese[i], want)
			}
		}
	}
}

func TestATranslationMayChangeOnlyComments(t *testing.T) {
	t.Parallel()
	original := codeWithoutComments("Text\n```go\nopen(\"amqp://a\") // one\n```\n")
	for line, want := range map[string]bool{
		`open("amqp://a") // two`: true,
		`open("amqp://b") // one`: false,
		`dial("amqp://a") // one`: false,
	} {
		translated := codeWithoutComments("Other text\n```go\n" + line + "\n```\n")
		if got := slices.Equal(translated, original); got != want {
			t.Errorf("%s counts as the same code: %t, want %t", line, got, want)
		}
	}
}
