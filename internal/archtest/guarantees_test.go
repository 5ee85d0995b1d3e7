package archtest

import (
	"go/ast"
	"go/parser"
	"go/token"
	"io/fs"
	"os"
	"path/filepath"
	"slices"
	"strconv"
	"strings"
	"testing"
)

// TestGuarantees checks that every guarantee in docs/guarantees.md has tests that
// exist, or an exemption, for each adapter.
func TestGuarantees(t *testing.T) {
	t.Parallel()
	root := moduleRoot(t)
	for _, problem := range checkGuarantees(guarantees(), indexTests(t, root)) {
		t.Error(problem)
	}
	doc, err := fs.ReadFile(os.DirFS(root), "docs/guarantees.md")
	if err != nil {
		t.Fatal(err)
	}
	var documented, tested []string
	for _, m := range heading.FindAllStringSubmatch(string(doc), -1)[1:] {
		documented = append(documented, m[1])
	}
	for _, g := range guarantees() {
		tested = append(tested, g.title)
	}
	if !slices.Equal(documented, tested) {
		t.Errorf("documented: %q\ntested: %q", documented, tested)
	}
}

func TestWrongGuaranteesAreReported(t *testing.T) {
	t.Parallel()
	there := testIndex{
		tests: map[string]bool{"a.TestA": true, "a.FuzzB": true}, literals: map[string]map[string]bool{"a": {"one": true, "two": true}}, suites: map[string]bool{"x/y": true},
	}
	full := [4]proof{shown("a.TestA"), shown("a.FuzzB"), shown("a.TestA/one+two"), {never: "it is not"}}
	for _, c := range []struct {
		g       guarantee
		problem string
	}{
		{guarantee{title: "good", bus: []string{"a.TestA/x/y"}, storage: full, carrier: full}, ""},
		{guarantee{title: "g", bus: []string{"a.TestB"}, storage: full}, "g names a.TestB, which is not there"},
		{guarantee{title: "g", bus: []string{"a.TestA/three"}, storage: full}, "g names a.TestA/three, which is not there"},
		{guarantee{title: "g", bus: []string{"a.TestA"}, storage: [4]proof{shown("a.TestA")}}, "g has neither a test nor an exception on PostgreSQL"},
		{guarantee{title: "g", storage: full}, "g has no test of a bus"},
	} {
		got := checkGuarantees([]guarantee{c.g}, there)
		if c.problem == "" && len(got) > 0 || c.problem != "" && !slices.Contains(got, c.problem) {
			t.Errorf("%+v: reported %q, want %q", c.g, got, c.problem)
		}
	}
}

func storageNames() []string {
	return []string{"SQLite", "PostgreSQL", "MariaDB, MySQL", "memory"}
}

func carrierNames() []string {
	return []string{"memqueue", "RabbitMQ", "Watermill (wmadapter)", "PostgreSQL, MariaDB (sqlqueue)"}
}

func checkGuarantees(list []guarantee, there testIndex) (problems []string) {
	for _, g := range list {
		names := slices.Clone(g.bus)
		if len(g.bus) == 0 {
			problems = append(problems, g.title+" has no test of a bus")
		}
		for kind, all := range map[string][4]proof{"storage": g.storage, "transport": g.carrier} {
			adapters := storageNames()
			if kind == "transport" {
				adapters = carrierNames()
			}
			for i, p := range all {
				names = append(names, p.tests...)
				if len(p.tests) == 0 && p.never == "" && !empty(all) {
					problems = append(problems, g.title+" has neither a test nor an exception on "+adapters[i])
				}
			}
		}
		for _, name := range names {
			if !there.has(name) {
				problems = append(problems, g.title+" names "+name+", which is not there")
			}
		}
	}
	slices.Sort(problems)
	return problems
}

// empty: that side has nothing to do with it.
func empty(all [4]proof) bool {
	return !slices.ContainsFunc(all[:], func(p proof) bool { return len(p.tests) > 0 || p.never != "" })
}

// A testIndex knows the tests of the module, and of the one for Watermill's
// modules, with the texts that names of subtests are made of.
type testIndex struct {
	tests    map[string]bool
	literals map[string]map[string]bool // of the tests of a package
	suites   map[string]bool            // of storagetest and transporttest
}

// has reports whether a test is there. A subtest is there if its name is made of
// texts in the package, or of a suite.
func (x testIndex) has(name string) bool {
	dot := max(strings.Index(name, ".Test"), strings.Index(name, ".Fuzz"))
	if dot < 0 {
		return false
	}
	pkg := name[:dot]
	test, sub, isSub := strings.Cut(name[dot+1:], "/")
	return x.tests[pkg+"."+test] && (!isSub || x.made(pkg, sub))
}

func (x testIndex) made(pkg, name string) bool {
	if x.literals[pkg][name] || x.suites[name] {
		return true
	}
	for i, c := range name {
		if strings.ContainsRune("/+ =", c) && (x.literals[pkg][name[:i]] || x.suites[name[:i]]) && x.made(pkg, name[i+1:]) {
			return true
		}
	}
	return false
}

func indexTests(t *testing.T, root string) testIndex {
	t.Helper()
	x := testIndex{map[string]bool{}, map[string]map[string]bool{}, map[string]bool{}}
	err := filepath.WalkDir(root, func(name string, d fs.DirEntry, err error) error {
		if err != nil {
			return err
		}
		rel, err := filepath.Rel(root, name)
		if err != nil {
			return err
		}
		rel = filepath.ToSlash(rel)
		if d.IsDir() {
			if rel == "integration" { // a module of its own
				return nil
			}
			return skipForeign(name, rel)
		}
		pkg := filepath.ToSlash(filepath.Dir(rel))
		if pkg == "." {
			pkg = "gocap"
		}
		isSuite := strings.Contains(pkg, "/internal/") || pkg == "storage/storagetest" || pkg == "transport/transporttest"
		if strings.HasSuffix(name, "_test.go") || isSuite && strings.HasSuffix(name, ".go") {
			return x.add(name, pkg, isSuite)
		}
		return nil
	})
	if err != nil {
		t.Fatal(err)
	}
	return x
}

func (x testIndex) add(name, pkg string, isSuite bool) error {
	file, err := parser.ParseFile(token.NewFileSet(), name, nil, parser.SkipObjectResolution)
	if err != nil {
		return err
	}
	texts := x.suites
	if !isSuite {
		if x.literals[pkg] == nil {
			x.literals[pkg] = map[string]bool{}
		}
		texts = x.literals[pkg]
	}
	ast.Inspect(file, func(n ast.Node) bool {
		switch n := n.(type) {
		case *ast.FuncDecl:
			if n.Recv == nil && (strings.HasPrefix(n.Name.Name, "Test") || strings.HasPrefix(n.Name.Name, "Fuzz")) {
				x.tests[pkg+"."+n.Name.Name] = true
			}
		case *ast.BasicLit:
			if s, err := strconv.Unquote(n.Value); err == nil && n.Kind == token.STRING && s != "" {
				texts[s] = true
			}
		}
		return true
	})
	return nil
}
