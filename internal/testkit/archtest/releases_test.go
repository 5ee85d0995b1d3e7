package archtest

import (
	"io/fs"
	"os"
	"regexp"
	"testing"
)

var oldRelease = regexp.MustCompile(`(?i)(^|[\s\[(])0\.\d+\.0\b[^.]|(^|\s)0\.\d+\.0\.(\s|$)|CHANGELOG\.md#|\b(old|older|earlier) releases?\b`)

func TestOnlyUpgradingNamesOldReleases(t *testing.T) {
	t.Parallel()
	files := os.DirFS(moduleRoot(t))
	for _, page := range glob(t, files, "docs/*.md", "README*.md") {
		text, err := fs.ReadFile(files, page)
		if err != nil {
			t.Fatal(err)
		}
		found := oldRelease.FindAll(text, -1)
		if allowed := page == "docs/upgrading.md"; allowed != (len(found) > 0) {
			t.Errorf("%s names %q, but old releases belong in docs/upgrading.md, and only there", page, found)
		}
	}
}
