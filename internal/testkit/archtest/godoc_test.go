package archtest

import (
	"go/ast"
	"go/doc"
	"go/doc/comment"
	"go/parser"
	"go/token"
	"io/fs"
	"os"
	"slices"
	"strings"
	"testing"
)

// firstPackages are those whose pages on pkg.go.dev a new user reads first.
func firstPackages() []string { return []string{"cap", "subscribe", "storage/gormstore"} }

// parseWithComments returns the source of a file, and its syntax tree.
func parseWithComments(t *testing.T, files fs.FS, name string) (string, *ast.File) {
	t.Helper()
	source, err := fs.ReadFile(files, name)
	if err != nil {
		t.Fatal(err)
	}
	file, err := parser.ParseFile(token.NewFileSet(), name, source, parser.ParseComments)
	if err != nil {
		t.Fatal(err)
	}
	return string(source), file
}

// These packages' own tests may import no database driver, because every user's go mod tidy would download it.
// Their overviews therefore quote code that runs among the examples of package sqlite.
func TestOverviewsQuoteCodeThatRuns(t *testing.T) {
	t.Parallel()
	files := os.DirFS(moduleRoot(t))
	var examples []string
	for _, name := range glob(t, files, "storage/sqlite/example*_test.go") {
		source, _ := parseWithComments(t, files, name)
		examples = append(examples, source)
	}
	for _, dir := range firstPackages() {
		_, file := parseWithComments(t, files, dir+"/doc.go")
		quoted := 0
		for _, part := range new(comment.Parser).Parse(file.Doc.Text()).Content {
			code, ok := part.(*comment.Code)
			if !ok {
				continue
			}
			quoted++
			if !slices.ContainsFunc(examples, func(source string) bool { return strings.Contains(source, code.Text) }) {
				t.Errorf("no example of storage/sqlite has this code from %s/doc.go:\n%s", dir, code.Text)
			}
		}
		if quoted == 0 {
			t.Errorf("%s/doc.go shows no code", dir)
		}
	}
}

// pkg.go.dev shows an example as a complete program only if its own file declares all that it uses.
func TestExamplesAreCompletePrograms(t *testing.T) {
	t.Parallel()
	files := os.DirFS(moduleRoot(t))
	for _, dir := range append(firstPackages(), "storage/sqlite") {
		var examples []*doc.Example
		for _, name := range glob(t, files, dir+"/example*_test.go") {
			_, file := parseWithComments(t, files, name)
			examples = append(examples, doc.Examples(file)...)
		}
		if len(examples) == 0 {
			t.Errorf("%s has no examples", dir)
		}
		for _, example := range examples {
			if example.Play == nil {
				t.Errorf("Example%s of %s uses a declaration from another file, which its readers cannot see", example.Name, dir)
			}
		}
	}
}
