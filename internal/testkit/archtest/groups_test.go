package archtest

import (
	"io/fs"
	"os"
	"regexp"
	"slices"
	"strings"
	"testing"
)

// groups lists the groups of internal/ except testkit, with the public packages that each may import.
// A group may also import itself and those after it.
func groups() []row {
	codecs := []string{"codec/cloudevent", "codec/encryption"}
	return []row{
		{pkg: "internal/cli/*", ours: []string{"*"}, mods: []string{"*"}},
		{pkg: "internal/monitor/*", ours: []string{".", "operator", "processor", "storage", "transport"}},
		{pkg: "internal/deploy/*", ours: []string{"operator", "storage", "transport"}},
		{
			pkg: "internal/consumer/*", ours: append([]string{"storage", "transport"}, codecs...),
			testOurs: []string{"subscribe", "processor", "storage/memstore", "transport/memqueue", inboxRig},
		},
		{pkg: "internal/schedule/*", ours: []string{"storage"}},
		{pkg: "internal/engine/*", ours: []string{"storage", "transport"}, testOurs: []string{"storage/memstore"}},
		{pkg: "internal/bridge/*", ours: []string{"storage", "transport"}},
		{pkg: "internal/metadata/*", ours: []string{"storage", "saga/sagastate"}},
		{pkg: drivers, mods: []string{"*"}},
		{pkg: "internal/sqltx/tx/*", ours: []string{"storage"}},
		{pkg: "internal/sqltx/pool/*", ours: []string{"storage"}},
		{pkg: "internal/sqltx/database/*"},
		{pkg: "internal/diag/*"},
		{pkg: "internal/message/*", ours: append([]string{"transport"}, codecs...)},
		{pkg: "internal/util/*"},
		{pkg: "internal/address/*"},
		{pkg: "internal/remoting/*", mods: []string{"github.com/klauspost/compress", "github.com/pierrec/lz4/v4"}},
	}
}

// downFrom returns a group and those after it, except those that link modules of others, and then the given rows.
func downFrom(group string, more ...string) (rows []string) {
	all := groups()
	first := slices.IndexFunc(all, func(g row) bool { return strings.HasPrefix(g.pkg, "internal/"+group+"/") })
	for _, g := range all[first:] {
		if len(g.mods) == 0 {
			rows = append(rows, g.pkg)
		}
	}
	return append(rows, more...)
}

// helpers returns the groups that adapters and codecs may import, and then the given rows.
func helpers(more ...string) []string { return append(downFrom("sqltx", "internal/bridge/*"), more...) }

// groupRows returns the rows of the table for the groups.
func groupRows() []row {
	rows := groups()
	for i, g := range rows {
		name := strings.TrimSuffix(strings.TrimPrefix(g.pkg, "internal/"), "/*")
		rows[i].ours = append(downFrom(name, g.ours...), g.pkg)
	}
	return rows
}

// supportsTests reports whether a package's ordinary files may import testkit.
func supportsTests(pkg string) bool {
	suites := []string{"storage/storagetest", "transport/transporttest", "idempotency/trackertest", "storage/internal/sqltest", "cap/internal/testrig", inboxRig}
	return strings.HasPrefix(pkg, testkit) || slices.Contains(suites, pkg)
}

func TestEveryGroupIsDocumentedInItsOrder(t *testing.T) {
	t.Parallel()
	files := os.DirFS(moduleRoot(t))
	var want, documented []string
	for _, g := range groups() {
		want = append(want, strings.Split(g.pkg, "/")[1])
	}
	want = append(slices.Compact(want), "testkit")
	for _, name := range want {
		if _, err := fs.Stat(files, "internal/"+name+"/doc.go"); err != nil {
			t.Error(err)
		}
	}
	page, err := fs.ReadFile(files, "docs/internals/architecture.md")
	if err != nil {
		t.Fatal(err)
	}
	for _, m := range regexp.MustCompile("(?m)^[|] `internal/(\\w+)` [|]").FindAllStringSubmatch(string(page), -1) {
		documented = append(documented, m[1])
	}
	if !slices.Equal(documented, want) {
		t.Errorf("architecture.md lists the groups %v, want %v", documented, want)
	}
}

// Some packages of a group import a contract, so the table alone would let an adapter reach the other one.
func TestAdaptersDoNotReachTheOtherContract(t *testing.T) {
	t.Parallel()
	other := map[string]string{"transport": "storage", "codec": "storage", "storage": "transport"}
	for _, p := range goList(t, moduleRoot(t)) {
		pkg, isOurs := folder(p.ImportPath)
		kind, _, _ := strings.Cut(pkg, "/")
		isTest := p.ImportPath != p.tested()
		if isOurs && !isTest && slices.Contains(p.Deps, module+"/"+other[kind]) {
			t.Errorf("%s reaches %s", pkg, other[kind])
		}
	}
}

// The engines may import the packages of single databases, so the table alone would let cap reach them.
func TestTheBusReachesNoSingleDatabase(t *testing.T) {
	t.Parallel()
	neutral := []string{"dberror", "sqlkind"} // they serve all databases
	for _, p := range goList(t, moduleRoot(t)) {
		if p.ImportPath != module+"/cap" && p.ImportPath != module+"/saga" {
			continue
		}
		for _, dep := range p.Deps {
			name, isDatabase := strings.CutPrefix(dep, module+"/internal/sqltx/database/")
			if isDatabase && !slices.Contains(neutral, name) {
				t.Errorf("%s reaches %s", p.ImportPath, dep)
			}
		}
	}
}
