package main

import (
	"io/fs"
	"os"
	"path"
	"regexp"
	"slices"
	"strings"
	"testing"
)

const repository checkout = "../../../.."

func planOf(t *testing.T, args ...string) plan {
	t.Helper()
	r, err := parse(args, false)
	if err != nil {
		t.Fatal(err)
	}
	p, err := newPlan(t.Context(), repository, machine{lookupEnv: func(string) (string, bool) { return "", false }, hasCgo: true}, r)
	if err != nil {
		t.Fatal(err)
	}
	return p
}

// packagesIn returns the packages and patterns that a plan runs, as paths from the root.
func packagesIn(p plan) (packages []string) {
	for _, c := range p.commands {
		for _, arg := range c.Args {
			if arg == "." || strings.HasPrefix(arg, "./") {
				packages = append(packages, strings.TrimSuffix("./"+path.Join(c.Dir, arg), "/."))
			}
		}
	}
	return packages
}

func allPackages(t *testing.T, modules ...string) []string {
	t.Helper()
	all, err := repository.packages(t.Context(), modules...)
	if err != nil || len(all) == 0 {
		t.Fatalf("found %d packages: %v", len(all), err)
	}
	return all
}

func TestEveryPackageHasAPart(t *testing.T) {
	t.Parallel()
	planned := map[string][]string{}
	for _, pkg := range allPackages(t, rootModule, pulsarModule, integrationModule) {
		owner := ownerOf(pkg)
		if planned[owner] == nil {
			planned[owner] = packagesIn(planOf(t, "-part", owner))
		}
		if !slices.ContainsFunc(planned[owner], func(pattern string) bool { return matches(pattern, pkg) }) {
			t.Errorf("the part %q does not run %s", owner, pkg)
		}
	}
}

func TestTableNamesOnlyWhatExists(t *testing.T) {
	t.Parallel()
	all := allPackages(t, rootModule, pulsarModule, integrationModule)
	sources := map[string]string{}
	for _, pkg := range all {
		sources[ownerOf(pkg)] += repository.testSource(pkg)
	}
	for _, p := range allParts() {
		for _, pattern := range slices.Concat(p.owns, p.repeats) {
			if p.name != partFrameworks && !slices.ContainsFunc(all, func(pkg string) bool { return matches(pattern, pkg) }) {
				t.Errorf("the part %s has %s, where no test is", p.name, pattern)
			}
		}
		for _, test := range p.unraced {
			if !strings.Contains(sources[p.name], "\nfunc "+test+"(") {
				t.Errorf("the part %s lists %s, which it does not have", p.name, test)
			}
		}
	}
}

func TestPlainRunAndBackendsTogetherRunEveryPackageOnce(t *testing.T) {
	t.Parallel()
	got := slices.Concat(packagesIn(planOf(t)), packagesIn(planOf(t, "-backends")))
	want := allPackages(t, rootModule, integrationModule)
	slices.Sort(got)
	slices.Sort(want)
	if !slices.Equal(got, want) {
		t.Errorf("they run %q, want %q", got, want)
	}
}

func TestPlainRunBeginsWithTheSuitesThatWait(t *testing.T) {
	t.Parallel()
	if first := packagesIn(planOf(t))[:2]; !slices.Equal(first, []string{"./storage/postgres", "./transport/rabbitmq"}) {
		t.Errorf("it begins with %q", first)
	}
}

func TestPartRefusesAnotherSelection(t *testing.T) {
	t.Parallel()
	for _, args := range []string{"-part", "-part -v", "-part nosuch", "-part bus -run X", "-part bus -current", "./cap -part bus", "-part bus -backends"} {
		if _, err := parse(strings.Fields(args), false); err == nil {
			t.Errorf("%s is accepted", args)
		}
	}
}

// A part that the workflow lacks would never run at night.
func TestEveryPartHasAJobAndADescription(t *testing.T) {
	t.Parallel()
	for file, pattern := range map[string]string{
		".github/workflows/ci.yml":  `^ +- full-([a-z]+)$`,
		"docs/internals/testing.md": "^[|] `([a-z]+)` [|].*[|] [0-9]+ [|]$",
	} {
		text, err := fs.ReadFile(os.DirFS(string(repository)), file)
		if err != nil {
			t.Fatal(err)
		}
		var found []string
		for _, match := range regexp.MustCompile("(?m)"+pattern).FindAllStringSubmatch(string(text), -1) {
			found = append(found, match[1])
		}
		if !slices.Equal(found, partNames()) {
			t.Errorf("%s has %q, want %q", file, found, partNames())
		}
	}
}

func TestProgressShowsOnlyTheOutputOfAFailedPackage(t *testing.T) {
	t.Parallel()
	var out strings.Builder
	p := newProgress(&out, 2)
	for _, piece := range []string{"=== RUN   TestA\nquiet\n--- PA", "SS: TestA\nok  \ta\t1s\nwhy\n--- FAIL: TestB\n--- SKIP: TestC\nFAIL\tb\t1s\n"} {
		if _, err := p.Write([]byte(piece)); err != nil {
			t.Fatal(err)
		}
	}
	p.finish()
	const want = "[1 of 2] ok  \ta\t1s\nwhy\n--- FAIL: TestB\n[2 of 2] FAIL\tb\t1s\n" +
		"test.sh: 1 tests passed, 1 failed, 1 skipped\ntest.sh: 1 of 2 packages failed:\nFAIL\tb\t1s\n"
	if got := regexp.MustCompile(`, \d+ s]`).ReplaceAllString(out.String(), "]"); got != want {
		t.Errorf("got\n%s\nwant\n%s", got, want)
	}
}
