package archtest

import (
	"bytes"
	"encoding/json"
	"errors"
	"fmt"
	"go/ast"
	"go/importer"
	"go/parser"
	"go/token"
	"go/types"
	"io"
	"io/fs"
	"os"
	"os/exec"
	"path"
	"regexp"
	"strconv"
	"strings"
	"testing"
)

// TestCodeInTheDocsCompiles checks the types of every block of Go in README.md and
// docs: what a newcomer copies must be what the packages have. What the blocks take
// as given is in testdata/readme. Whole programs are left to the tests of
// examples/hello and integration/tutorial.
func TestCodeInTheDocsCompiles(t *testing.T) {
	t.Parallel()
	root := moduleRoot(t)
	files := os.DirFS(root)
	head, err := fs.ReadFile(files, "internal/testkit/archtest/testdata/readme/given.go")
	if err != nil {
		t.Fatal(err)
	}
	sources := map[string][]byte{"given.go": head}
	for _, doc := range glob(t, files, "docs/*.md", "docs/internals/*.md", "README*.md") {
		text, err := fs.ReadFile(files, doc)
		if err != nil {
			t.Fatal(err)
		}
		sources[doc] = programOf(head, path.Base(doc), string(text))
	}
	blocks := 0
	for _, source := range sources {
		blocks += bytes.Count(source, []byte("\nfunc _() {"))
	}
	if blocks < 25 {
		t.Errorf("README.md and docs have %d blocks of Go: are they still found?", blocks)
	}
	for _, err := range typeErrors(t, root, sources) {
		t.Error(err)
	}
}

func TestWrongCodeInTheDocsIsReported(t *testing.T) {
	t.Parallel()
	head := []byte("package readme\n\nimport (\n\t\"context\"\n\t\"time\"\n)\n\nvar ctx context.Context\n")
	doc := "# T\n\n```go\ntype A struct{ N int }\n\na := A{N: 1}\n…\nf := func() error { … }\n```\n\n```go\nx := A{M: 2}\ntime.Slumber(ctx)\n```\n"
	got := typeErrors(t, moduleRoot(t), map[string][]byte{"given.go": head, "T.md": programOf(head, "T.md", doc)})
	want := []string{"T.md:12:8: unknown field M in struct literal of type A", "T.md:13:6: undefined: time.Slumber"}
	if len(got) != len(want) || got[0].Error() != want[0] || got[1].Error() != want[1] {
		t.Errorf("got %q, want %q", got, want)
	}
}

var block = regexp.MustCompile("(?ms)^ *```go\n(.*?)^ *```$")

// ellipses puts something in the place of what a block leaves out.
func ellipses(line string) string {
	return strings.NewReplacer("{ … }", `{ panic("") }`, "{ ... }", `{ panic("") }`, "= …", "= nil").Replace(line)
}

// programOf makes a file of a document: declarations of its blocks are
// declarations, and the rest of each block is a function. It imports what the
// given file imports, and counts lines as the document does.
func programOf(given []byte, name, text string) []byte {
	var decls, funcs strings.Builder
	for _, m := range block.FindAllStringSubmatchIndex(text, -1) {
		code := text[m[2]:m[3]]
		if strings.HasPrefix(code, "package ") {
			continue
		}
		line := 1 + strings.Count(text[:m[2]], "\n")
		funcs.WriteString("\nfunc _() {\n")
		inside := false
		for l := range strings.SplitSeq(code, "\n") {
			to := &funcs
			if inside || strings.HasPrefix(l, "func ") || strings.HasPrefix(l, "type ") {
				to = &decls
				inside = l != "}" && (inside || !strings.HasSuffix(l, "}"))
			}
			if s := strings.TrimSpace(l); s != "" && s != "…" && s != "..." {
				fmt.Fprintf(to, "//line %s:%d:1\n%s\n", name, line, ellipses(l))
			}
			line++
		}
		funcs.WriteString("}\n")
	}
	imports := regexp.MustCompile(`(?s)package readme\n.*?\n\)\n`).Find(given)
	return []byte(string(imports) + decls.String() + funcs.String())
}

// typeErrors checks sources as one package. What is declared, or imported, and not
// used is no error.
func typeErrors(t *testing.T, root string, sources map[string][]byte) (errs []error) {
	t.Helper()
	fset := token.NewFileSet()
	var files []*ast.File
	paths := map[string]bool{}
	for name, src := range sources {
		f, err := parser.ParseFile(fset, name, src, parser.SkipObjectResolution)
		if err != nil {
			return []error{err}
		}
		for _, i := range f.Imports {
			p, err := strconv.Unquote(i.Path.Value)
			if err != nil {
				t.Fatal(err)
			}
			paths[p] = true
		}
		files = append(files, f)
	}
	conf := types.Config{
		Importer: importer.ForCompiler(fset, "gc", exportData(t, root, paths)),
		Error: func(err error) {
			if e := (types.Error{}); !errors.As(err, &e) || !e.Soft {
				errs = append(errs, err)
			}
		},
	}
	_, _ = conf.Check("readme", fset, files, nil) // its error is among errs
	return errs
}

// exportData finds the compiled types of packages, and of what these import.
func exportData(t *testing.T, root string, paths map[string]bool) importer.Lookup {
	t.Helper()
	args := []string{"list", "-export", "-deps", "-json=ImportPath,Export"}
	for p := range paths {
		args = append(args, p)
	}
	cmd := exec.CommandContext(t.Context(), "go", args...)
	cmd.Dir = root
	var stderr bytes.Buffer
	cmd.Stderr = &stderr
	out, err := cmd.Output()
	if err != nil {
		t.Fatalf("go list: %v\n%s", err, stderr.Bytes())
	}
	exports := map[string]string{}
	for dec := json.NewDecoder(bytes.NewReader(out)); ; {
		var p struct{ ImportPath, Export string }
		if err := dec.Decode(&p); errors.Is(err, io.EOF) {
			break
		} else if err != nil {
			t.Fatal(err)
		}
		exports[p.ImportPath] = p.Export
	}
	return func(p string) (io.ReadCloser, error) { return os.Open(exports[p]) }
}
