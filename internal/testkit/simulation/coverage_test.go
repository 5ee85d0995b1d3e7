package simulation

import (
	"go/ast"
	"go/parser"
	"go/token"
	"go/types"
	"path/filepath"
	"slices"
	"strings"
	"testing"
)

func TestEverySubscriptionOptionIsDrawn(t *testing.T) {
	t.Parallel()
	drawn := map[string]bool{"Unrelated": true} // It only matters between releases, and every plan uses it.
	for seed := range uint64(fullSeeds) {
		sc := drawScenario(seed + 1)
		if sc.fanout {
			drawn["Broadcast"] = true // It excludes most other options, so it has a subscription of its own.
		}
		for _, s := range sc.subscriptions {
			for _, o := range s.options {
				drawn[o.name] = true
			}
			if s.inSaga() {
				drawn["Extend"] = true // Only package saga can use it.
			}
		}
	}
	declared := declaredOptions(t)
	for _, name := range declared {
		if !drawn[name] {
			t.Errorf("the simulation never draws subscribe.%s; add it to optionDraws", name)
		}
	}
	for name := range drawn {
		if !slices.Contains(declared, name) {
			t.Errorf("%s is drawn, but was not found among the options of package subscribe", name)
		}
	}
}

// declaredOptions returns the exported functions of package subscribe that return an Option.
func declaredOptions(t *testing.T) (names []string) {
	t.Helper()
	paths, err := filepath.Glob("../../../subscribe/*.go")
	if err != nil {
		t.Fatal(err)
	}
	isOption := func(result *ast.Field) bool { return types.ExprString(result.Type) == "Option" }
	for _, path := range paths {
		if strings.HasSuffix(path, "_test.go") {
			continue
		}
		file, err := parser.ParseFile(token.NewFileSet(), path, nil, parser.SkipObjectResolution)
		if err != nil {
			t.Fatal(err)
		}
		for _, decl := range file.Decls {
			f, ok := decl.(*ast.FuncDecl)
			if ok && f.Name.IsExported() && f.Type.Results != nil && slices.ContainsFunc(f.Type.Results.List, isOption) {
				names = append(names, f.Name.Name)
			}
		}
	}
	return names
}

func TestSeedRepeatsItsScenario(t *testing.T) {
	t.Parallel()
	for seed := range uint64(shortSeeds) {
		if first, second := drawScenario(seed).String(), drawScenario(seed).String(); first != second {
			t.Errorf("seed %d drew\n%sand then\n%s", seed, first, second)
		}
	}
}
