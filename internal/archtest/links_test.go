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
	heading = regexp.MustCompile(`(?m)^#+ (.*)$`)
	noSlug  = regexp.MustCompile(`[^\p{L}\p{N}_ -]`)
)

// TestLinksInTheDocsLead to a file that is there, and to a heading in it.
func TestLinksInTheDocsLead(t *testing.T) {
	t.Parallel()
	files := os.DirFS(moduleRoot(t))
	docs, err := fs.Glob(files, "docs/*.md")
	if err != nil {
		t.Fatal(err)
	}
	found := 0
	for _, doc := range append(docs, "README.md", "README.zh-CN.md") {
		text, err := fs.ReadFile(files, doc)
		if err != nil {
			t.Fatal(err)
		}
		for _, m := range link.FindAllSubmatch(text, -1) {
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

func TestAWrongLinkLeadsNowhere(t *testing.T) {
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
