package archtest

import (
	"go/ast"
	"go/parser"
	"go/token"
	"os"
	"path/filepath"
	"strings"
	"testing"
)

// TestSQLIsMadeOfConstants follows what comes from outside, the strings and bytes
// of records, queries, messages and of parameters of exported functions, through
// the packages that write SQL: none of it becomes part of a statement's text. It
// is bound. What comes from a Config is a name, checked and quoted: see the tests
// FuzzNames of these packages.
func TestSQLIsMadeOfConstants(t *testing.T) {
	t.Parallel()
	l := &loader{root: moduleRoot(t), fset: token.NewFileSet(), done: map[string]*loaded{}}
	for _, pkg := range []string{
		"storage/gormstore", "storage/sqlite", "storage/postgres", "storage/mysql", "storage/pgxtx", "storage/pgxstore", "transport/sqlqueue",
		"idempotency/gormtracker", "idempotency/redistracker",
	} {
		var internal, shared []string
		if pkg == "storage/gormstore" {
			internal = []string{"internal/dialect", "internal/pgsql", "internal/mysqlsql", "internal/sqlitesql"}
			shared = []string{"../internal/takeover"}
		}
		p, err := l.loadWith(pkg, append(shared, internal...)...)
		if err != nil {
			t.Fatal(err)
		}
		f := newFlow(p, l.fset)
		f.run()
		for _, problem := range f.leaks() {
			t.Error(problem)
		}
		reached := map[string]bool{}
		for obj := range f.tainted {
			if obj.Name() == "version" { // a parameter that only gormstore fills
				reached[obj.Pkg().Name()] = true
			}
		}
		for _, name := range internal {
			if !reached[filepath.Base(name)] {
				t.Errorf("values are not followed from %s into %s", pkg, name)
			}
		}
		if f.statements == 0 && (pkg == "storage/gormstore" || pkg == "transport/sqlqueue" || pkg == "idempotency/gormtracker") {
			t.Errorf("no SQL was found in %s", pkg)
		}
	}
}

// TestSQLMadeOfValuesIsFound: each of these is a way for a value into a text.
func TestSQLMadeOfValuesIsFound(t *testing.T) {
	t.Parallel()
	const head = `package x
import ("fmt"; "strings"; "strconv"; "context"; "github.com/capbus/gocap/storage"; "github.com/capbus/gocap/transport")
type db struct{ table, name string }
func (db) ExecContext(context.Context, string, ...any) {}
func quote(s string) string { return "'" + s + "'" }
func use(...any) {}
var _ = fmt.Sprint; var _ = strings.Join; var _ = strconv.Itoa; var _ transport.Message
`
	for body, bad := range map[string]bool{
		"func f(r *storage.Record) { use(`SELECT 1 FROM t WHERE name = '` + r.Topic + `'`) }":                                  true,
		"func f(r *storage.Record) { n := r.Topic; m := n; use(`SELECT 1 FROM t WHERE name = ` + m) }":                         true,
		"func f(r *storage.Record) { use(fmt.Sprintf(`DELETE FROM t WHERE name = '%s'`, r.Topic)) }":                           true,
		"func f(r *storage.Record) { use(`SELECT 1 FROM t WHERE name = ` + quote(r.Topic)) }":                                  true,
		"func f(m *transport.Message) { use(`INSERT INTO t VALUES (` + string(m.Body) + `)`) }":                                true,
		"func f(q storage.HeadQuery) { use(`SELECT 1 FROM t WHERE k IN (` + strings.Join(q.Keys, `,`) + `)`) }":                true,
		"func f(q storage.HeadQuery) { for _, k := range q.Keys { use(`SELECT 1 FROM t WHERE k = ` + k) } }":                   true,
		"func F(name string) { g(name) }\nfunc g(s string) { use(`DROP TABLE ` + s) }":                                         true,
		"func f(d *db, r *storage.Record) { d.name = r.Topic; use(`SELECT 1 FROM ` + d.name) }":                                true,
		"func f(d *db, r *storage.Record) { d.ExecContext(nil, r.Topic) }":                                                     true,
		"func f(r *storage.Record) { var b strings.Builder; b.WriteString(r.Topic); use(`SELECT ` + b.String() + ` FROM t`) }": true,
		"func f(d *db, r *storage.Record) { d.ExecContext(nil, `SELECT 1 FROM `+d.table+` WHERE name = $1`, r.Topic) }":        false,
		"func f(r *storage.Record) { use(`SELECT 1 FROM t LIMIT ` + strconv.Itoa(len(r.Topic))) }":                             false,
		"func f(r *storage.Record) { use(fmt.Errorf(`topic %s`, r.Topic), `a` + r.Topic) }":                                    false,
	} {
		l := &loader{root: moduleRoot(t), fset: token.NewFileSet(), done: map[string]*loaded{}}
		file, err := parser.ParseFile(l.fset, "x.go", head+body, parser.SkipObjectResolution)
		if err != nil {
			t.Fatal(err)
		}
		f := newFlow(l.check("x", []*ast.File{file}), l.fset)
		f.run()
		if got := f.leaks(); (len(got) > 0) != bad {
			t.Errorf("%s: reported %q", body, got)
		}
	}
}

// sourcesOf parses the files of a folder, without its tests.
func sourcesOf(fset *token.FileSet, dir string) ([]*ast.File, error) {
	entries, err := os.ReadDir(dir)
	if err != nil {
		return nil, err
	}
	var files []*ast.File
	for _, e := range entries {
		if !strings.HasSuffix(e.Name(), ".go") || strings.HasSuffix(e.Name(), "_test.go") {
			continue
		}
		file, err := parser.ParseFile(fset, filepath.Join(dir, e.Name()), nil, parser.SkipObjectResolution)
		if err != nil {
			return nil, err
		}
		files = append(files, file)
	}
	return files, nil
}
