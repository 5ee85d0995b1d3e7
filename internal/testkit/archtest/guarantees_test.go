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
	full := proofs{}
	for _, suites := range []map[string][]string{storageSuites(), transportSuites()} {
		for adapter := range suites {
			full[adapter] = shown("a.TestA")
		}
	}
	full = full.and(proofs{"postgres": shown("a.FuzzB"), "mysql": shown("a.TestA/one+two"), "memstore": exempt("it is not")})
	for _, c := range []struct {
		g       guarantee
		problem string
	}{
		{guarantee{title: "good", bus: []string{"a.TestA/x/y"}, storage: full, carrier: full}, ""},
		{guarantee{title: "g", bus: []string{"a.TestB"}, storage: full}, "g names a.TestB, which is not there"},
		{guarantee{title: "g", bus: []string{"a.TestA/three"}, storage: full}, "g names a.TestA/three, which is not there"},
		{guarantee{title: "g", bus: []string{"a.TestA"}, storage: proofs{"sqlite": shown("a.TestA")}}, "g has neither a test nor an exception on mongodb"},
		{guarantee{title: "g", bus: []string{"a.TestA"}, carrier: proofs{"kafka": shown("a.TestA")}}, "g has neither a test nor an exception on sqs"},
		{guarantee{title: "g", storage: full}, "g has no test of a bus"},
	} {
		got := checkGuarantees([]guarantee{c.g}, there)
		if c.problem == "" && len(got) > 0 || c.problem != "" && !slices.Contains(got, c.problem) {
			t.Errorf("%+v: reported %q, want %q", c.g, got, c.problem)
		}
	}
}

// A new adapter has to join the table. The other folders hold what adapters share, or combine adapters.
func TestEveryAdapterHasASuite(t *testing.T) {
	t.Parallel()
	others := []string{"internal", "testdata", "storagetest", "gormstore", "pgxtx", "transporttest", "cutover"}
	for dir, suites := range map[string]map[string][]string{"storage": storageSuites(), "transport": transportSuites()} {
		entries, err := os.ReadDir(filepath.Join(moduleRoot(t), dir))
		if err != nil {
			t.Fatal(err)
		}
		for _, e := range entries {
			if e.IsDir() && !slices.Contains(others, e.Name()) && suites[e.Name()] == nil {
				t.Errorf("guarantees_data_test.go names no conformance suite for %s/%s", dir, e.Name())
			}
		}
	}
}

func checkGuarantees(list []guarantee, there testIndex) (problems []string) {
	for _, g := range list {
		if len(g.bus) == 0 {
			problems = append(problems, g.title+" has no test of a bus")
		}
		for _, adapter := range slices.Concat(g.storage.missing(storageSuites()), g.carrier.missing(transportSuites())) {
			problems = append(problems, g.title+" has neither a test nor an exception on "+adapter)
		}
		for _, name := range slices.Concat(g.bus, g.storage.tests(), g.carrier.tests()) {
			if !there.has(name) {
				problems = append(problems, g.title+" names "+name+", which is not there")
			}
		}
	}
	slices.Sort(problems)
	return problems
}

// missing returns the adapters that have no proof although another one has.
func (p proofs) missing(suites map[string][]string) (adapters []string) {
	for adapter := range suites {
		if len(p) > 0 && len(p[adapter].tests) == 0 && p[adapter].never == "" {
			adapters = append(adapters, adapter)
		}
	}
	return adapters
}

func (p proofs) tests() (names []string) {
	for _, proof := range p {
		names = append(names, proof.tests...)
	}
	return names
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

// separators join the texts that the name of a subtest is made of.
const separators = "/+ =,"

func (x testIndex) made(pkg, name string) bool {
	if x.literals[pkg][name] || x.suites[name] {
		return true
	}
	for i, c := range name {
		if strings.ContainsRune(separators, c) && (x.literals[pkg][name[:i]] || x.suites[name[:i]]) && x.made(pkg, strings.TrimLeft(name[i:], separators)) {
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
			if s, err := strconv.Unquote(n.Value); err == nil && n.Kind == token.STRING && strings.Trim(s, separators) != "" {
				texts[strings.Trim(s, separators)] = true
			}
		}
		return true
	})
	return nil
}
