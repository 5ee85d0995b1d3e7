package archtest

import (
	"io/fs"
	"os"
	"path"
	"regexp"
	"strings"
	"testing"
)

var (
	link    = regexp.MustCompile(`\]\(([^)\s]+)\)`)
	mdCode  = regexp.MustCompile("(?s)```.*?```|`[^`]*`") // f[T](x) in code is no link
	heading = regexp.MustCompile(`(?m)^#+ (.*)$`)
	noSlug  = regexp.MustCompile(`[^\p{L}\p{N}_ -]`)
)

// glob returns the files that match any of the patterns. Each must match a file.
func glob(t *testing.T, files fs.FS, patterns ...string) (names []string) {
	t.Helper()
	for _, pattern := range patterns {
		matches, err := fs.Glob(files, pattern)
		if err != nil || len(matches) == 0 {
			t.Fatalf("no file matches %s: %v", pattern, err)
		}
		names = append(names, matches...)
	}
	return names
}

func TestIndexListsEveryPage(t *testing.T) {
	t.Parallel()
	const index = "docs/README.md"
	files := os.DirFS(moduleRoot(t))
	text, err := fs.ReadFile(files, index)
	if err != nil {
		t.Fatal(err)
	}
	listed := map[string]bool{index: true}
	for _, m := range link.FindAllSubmatch(text, -1) {
		listed[path.Join("docs", string(m[1]))] = true
	}
	for _, page := range glob(t, files, "docs/*.md", "docs/internals/*.md") {
		if !listed[page] {
			t.Errorf("%s has no link to %s", index, page)
		}
	}
}

// TestDocLinksResolve checks that each relative link names an existing file and heading.
func TestDocLinksResolve(t *testing.T) {
	t.Parallel()
	files := os.DirFS(moduleRoot(t))
	found := 0
	for _, doc := range glob(t, files, "*.md", "docs/*.md", "docs/internals/*.md", "bench/README.md", "examples/README.md") {
		text, err := fs.ReadFile(files, doc)
		if err != nil {
			t.Fatal(err)
		}
		for _, m := range link.FindAllSubmatch(mdCode.ReplaceAll(text, nil), -1) {
			if to := string(m[1]); !strings.Contains(to, "://") {
				found++
				if !leads(files, doc, to) {
					t.Errorf("%s: the link %s leads nowhere", doc, to)
				}
			}
		}
	}
	if found < 20 {
		t.Errorf("%d links in README.md and docs: are they still found?", found)
	}
}

func TestBrokenLinkIsDetected(t *testing.T) {
	t.Parallel()
	files := os.DirFS(moduleRoot(t))
	for to, want := range map[string]bool{
		"ordering.md": true, "../README.md#a-program": true, "#ordering": true,
		"none.md": false, "ordering.md#none": false, "docs/ordering.md": false, "#none": false,
	} {
		if leads(files, "docs/ordering.md", to) != want {
			t.Errorf("%s leads somewhere: %t", to, !want)
		}
	}
}

func leads(files fs.FS, from, to string) bool {
	file, anchor, _ := strings.Cut(to, "#")
	if file != "" {
		from = path.Join(path.Dir(from), file)
	}
	if anchor == "" {
		_, err := fs.Stat(files, from)
		return err == nil
	}
	text, err := fs.ReadFile(files, from)
	if err != nil {
		return false
	}
	for _, h := range heading.FindAllSubmatch(text, -1) {
		if strings.ReplaceAll(noSlug.ReplaceAllString(strings.ToLower(string(h[1])), ""), " ", "-") == anchor {
			return true
		}
	}
	return false
}
