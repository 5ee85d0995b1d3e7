package archtest

import (
	"fmt"
	"go/ast"
	"go/constant"
	"go/importer"
	"go/parser"
	"go/token"
	"go/types"
	"io/fs"
	"os"
	"path"
	"regexp"
	"strings"
	"testing"
	"time"
)

var (
	configTable = regexp.MustCompile(`(?m)^\|(.*)\| Default \| Meaning \|\n.*\n((?:\|.*\n)+)`)
	quotedName  = regexp.MustCompile("`(\\w+)`")
)

// TestConfigTablesMatchTheCode checks that the manual lists exactly the fields of each adapter's Config,
// with the constant defaults that the code applies. It reads the source, so it covers Pulsar's module too.
func TestConfigTablesMatchTheCode(t *testing.T) {
	t.Parallel()
	root := moduleRoot(t)
	files, fset := os.DirFS(root), token.NewFileSet()
	std := importer.ForCompiler(fset, "gc", exportData(t, root, map[string]bool{"cmp": true, "time": true}))
	tables, checked := configTables(t, files), 0
	for _, dir := range glob(t, files, "storage/*", "transport/*") {
		if path.Ext(dir) != "" || path.Base(dir) == "internal" || strings.HasSuffix(dir, "test") {
			continue
		}
		name := path.Base(dir) + ".Config"
		cells := defaultCells(tables, name)
		for field, want := range configDefaults(t, files, dir, fset, std) {
			cell, listed := cells[field]
			delete(cells, field)
			switch {
			case !listed:
				t.Errorf("no table of %s lists %s", name, field)
			case want != "":
				checked++
				if !strings.Contains(" "+strings.ReplaceAll(cell, ",", "")+" ", " "+want+" ") {
					t.Errorf("%s.%s defaults to %s, but the manual says %q", name, field, want, cell)
				}
			case strings.IndexAny(cell, "0123456789") == 0:
				t.Errorf("the manual says that %s.%s defaults to %s, which was not found in the code", name, field, cell)
			}
		}
		for field := range cells {
			t.Errorf("the manual lists %s.%s, which does not exist", name, field)
		}
	}
	t.Logf("%d defaults were compared", checked)
	if checked < 50 {
		t.Error("are the defaults still found?")
	}
}

// configTables returns the matches of configTable in the manual.
func configTables(t *testing.T, files fs.FS) (tables [][]string) {
	t.Helper()
	for _, page := range glob(t, files, "docs/*.md") {
		text, err := fs.ReadFile(files, page)
		if err != nil {
			t.Fatal(err)
		}
		tables = append(tables, configTable.FindAllStringSubmatch(string(text), -1)...)
	}
	return tables
}

// defaultCells returns the default of each field in the tables whose first heading names the type.
func defaultCells(tables [][]string, name string) map[string]string {
	defaults := map[string]string{}
	for _, table := range tables {
		if !strings.Contains(table[1], "`"+name+"`") {
			continue
		}
		for line := range strings.Lines(table[2]) {
			cells := strings.Split(line, "|")
			for _, field := range quotedName.FindAllStringSubmatch(cells[1], -1) {
				defaults[field[1]] = strings.TrimSpace(cells[2])
			}
		}
	}
	return defaults
}

// configDefaults returns the exported fields of a package's Config, each with its constant default or "".
func configDefaults(t *testing.T, files fs.FS, dir string, fset *token.FileSet, std types.Importer) map[string]string {
	t.Helper()
	var sources []*ast.File
	for _, name := range glob(t, files, dir+"/*.go") {
		if strings.HasSuffix(name, "_test.go") {
			continue
		}
		text, err := fs.ReadFile(files, name)
		if err != nil {
			t.Fatal(err)
		}
		f, err := parser.ParseFile(fset, name, text, parser.SkipObjectResolution)
		if err != nil {
			t.Fatal(err)
		}
		sources = append(sources, f)
	}
	info := types.Info{Types: map[ast.Expr]types.TypeAndValue{}}
	conf := types.Config{Importer: std, Error: func(error) {}} // the constants need none of the missing imports
	pkg, _ := conf.Check(dir, fset, sources, &info)
	config := pkg.Scope().Lookup("Config")
	if config == nil {
		return nil
	}
	defaults := map[string]string{}
	for field := range config.Type().Underlying().(*types.Struct).Fields() {
		if field.Exported() {
			defaults[field.Name()] = ""
		}
	}
	for _, f := range sources {
		for n := range ast.Preorder(f) {
			target, value := fallback(n)
			if field, ok := target.(*ast.SelectorExpr); ok && info.TypeOf(field.X) == config.Type() && info.Types[value].Value != nil {
				defaults[field.Sel.Name] = asDocumented(value, info.Types[value])
			}
		}
	}
	return defaults
}

// fallback recognizes cmp.Or(target, …, value) and if target == … { target = value }.
func fallback(n ast.Node) (target, value ast.Expr) {
	switch n := n.(type) {
	case *ast.CallExpr:
		if types.ExprString(n.Fun) == "cmp.Or" {
			return n.Args[0], n.Args[len(n.Args)-1]
		}
	case *ast.IfStmt:
		if cond, ok := n.Cond.(*ast.BinaryExpr); ok && cond.Op == token.EQL && len(n.Body.List) == 1 {
			if set, ok := n.Body.List[0].(*ast.AssignStmt); ok && types.ExprString(set.Lhs[0]) == types.ExprString(cond.X) {
				return cond.X, set.Rhs[0]
			}
		}
	}
	return nil, nil
}

// asDocumented writes a constant as the tables do.
func asDocumented(expr ast.Expr, c types.TypeAndValue) string {
	_, named := c.Type.(*types.Named)
	if named && c.Type.String() != "time.Duration" {
		return "`" + types.ExprString(expr) + "`"
	}
	if c.Value.Kind() == constant.String {
		return "`" + constant.StringVal(c.Value) + "`"
	}
	n, _ := constant.Int64Val(constant.ToInt(c.Value))
	switch d := time.Duration(n); {
	case n < 0: // it leaves the choice to the server
		return ""
	case !named && n%(1<<20) == 0:
		return fmt.Sprint(n>>20, " MiB")
	case !named:
		return c.Value.String()
	case d%time.Hour == 0:
		return fmt.Sprint(d.Hours(), " h")
	case d%time.Minute == 0:
		return fmt.Sprint(d.Minutes(), " min")
	case d%time.Second == 0:
		return fmt.Sprint(d.Seconds(), " s")
	default:
		return fmt.Sprint(d.Milliseconds(), " ms")
	}
}
