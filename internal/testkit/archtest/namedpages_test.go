package archtest

import (
	"io/fs"
	"os"
	"path"
	"regexp"
	"slices"
	"strings"
	"testing"
	"testing/fstest"
)

var (
	pageInText      = regexp.MustCompile(`\bdocs/([\w./-]+\.md(?:#[\w-]+)?)`)
	pageInDashboard = regexp.MustCompile(`"([\w/-]+\.md(?:#[\w-]+)?)"`) // the dashboard puts the manual's URL before it
)

// A pageReference is a page of the manual, possibly with an anchor, and the file that names it.
type pageReference struct{ file, page string }

// pageReferences returns the pages that the product's errors, comments, dashboard and alert rules name.
func pageReferences(t *testing.T, files fs.FS) (found []pageReference) {
	t.Helper()
	err := fs.WalkDir(files, ".", func(name string, d fs.DirEntry, err error) error {
		switch {
		case err != nil:
			return err
		case d.IsDir() && name != "." && (d.Name() == "testdata" || strings.ContainsAny(d.Name()[:1], "._")):
			return fs.SkipDir
		case !slices.Contains([]string{".go", ".yml", ".json", ".html"}, path.Ext(name)) || strings.HasSuffix(name, "_test.go"):
			return nil
		}
		text, err := fs.ReadFile(files, name)
		if err != nil {
			return err
		}
		matches := pageInText.FindAllSubmatch(text, -1)
		if strings.HasPrefix(name, "dashboard/") {
			matches = append(matches, pageInDashboard.FindAllSubmatch(text, -1)...)
		}
		for _, m := range matches {
			found = append(found, pageReference{file: name, page: strings.TrimPrefix(string(m[1]), "docs/")})
		}
		return nil
	})
	if err != nil {
		t.Fatal(err)
	}
	return found
}

func (r pageReference) exists(files fs.FS) bool { return leads(files, "docs/README.md", r.page) }

func TestPagesThatTheProductNamesExist(t *testing.T) {
	t.Parallel()
	files := os.DirFS(moduleRoot(t))
	references := pageReferences(t, files)
	for _, r := range references {
		if !r.exists(files) {
			t.Errorf("%s names docs/%s, which does not exist", r.file, r.page)
		}
	}
	for _, source := range []string{"transport/", "dashboard/", "cap/capotel/alerts.yml"} {
		if !slices.ContainsFunc(references, func(r pageReference) bool { return strings.HasPrefix(r.file, source) }) {
			t.Errorf("%s names no page: are they still found?", source)
		}
	}
}

func TestAMissingPageOrAnchorIsDetected(t *testing.T) {
	t.Parallel()
	files := fstest.MapFS{
		"docs/runbook.md":       {Data: []byte("# Runbook\n\n## Messages fail\n")},
		"alerts.yml":            {Data: []byte("a: https://host/docs/runbook.md#messages-fail\nb: https://host/docs/runbook.md#messages\n")},
		"dashboard/remedies.go": {Data: []byte(`manual("runbook.md"), manual("runbook.md#health")`)},
		"errors.go":             {Data: []byte(`errors.New("see docs/runbook.md."), errors.New("see docs/gone.md")`)},
	}
	missing := slices.DeleteFunc(pageReferences(t, files), func(r pageReference) bool { return r.exists(files) })
	want := []pageReference{
		{file: "alerts.yml", page: "runbook.md#messages"},
		{file: "dashboard/remedies.go", page: "runbook.md#health"},
		{file: "errors.go", page: "gone.md"},
	}
	if !slices.Equal(missing, want) {
		t.Errorf("got %v, want %v", missing, want)
	}
}
