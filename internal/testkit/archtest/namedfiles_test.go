package archtest

import (
	"io/fs"
	"os"
	"regexp"
	"slices"
	"strings"
	"testing"
)

func TestArchitectureNamesExistingFilesAndTests(t *testing.T) {
	t.Parallel()
	files := os.DirFS(moduleRoot(t))
	page, err := fs.ReadFile(files, "docs/internals/architecture.md")
	if err != nil {
		t.Fatal(err)
	}
	sources := glob(t, files, "cap/*.go", "processor/*.go", "internal/engine/*.go", "internal/consumer/*.go", "internal/consumer/*/*.go", "transport/rabbitmq/*.go")
	for _, m := range regexp.MustCompile("`([a-z/]+[.]go)`").FindAllStringSubmatch(string(page), -1) {
		if !slices.ContainsFunc(sources, func(file string) bool { return strings.HasSuffix("/"+file, "/"+m[1]) }) {
			t.Errorf("architecture.md names the file %s, which does not exist", m[1])
		}
	}

	var tests strings.Builder
	for _, file := range glob(t, files, "cap/internal/*/*_test.go", "integration/*/*_test.go") {
		text, err := fs.ReadFile(files, file)
		if err != nil {
			t.Fatal(err)
		}
		tests.Write(text)
	}
	for _, m := range regexp.MustCompile("`(Test[A-Z]\\w+)`").FindAllStringSubmatch(string(page), -1) {
		if !strings.Contains(tests.String(), "\nfunc "+m[1]+"(") {
			t.Errorf("architecture.md names the test %s, which does not exist", m[1])
		}
	}
}
