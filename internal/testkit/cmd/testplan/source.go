package main

import (
	"context"
	"fmt"
	"io/fs"
	"os"
	"os/exec"
	"path"
	"regexp"
	"slices"
	"strings"
)

const modulePath = "github.com/capbus/gocap"

// The directories of the modules with tests.
const (
	rootModule        = "."
	pulsarModule      = "transport/pulsar"
	integrationModule = "integration"
	frameworksModule  = "examples/frameworks"
)

// checkout is the directory of the repository. Its packages are named by their paths from there, such as ./cap.
type checkout string

// packages returns those with tests.
func (c checkout) packages(ctx context.Context, modules ...string) (all []string, _ error) {
	for _, module := range modules {
		list := exec.CommandContext(ctx, "go", "list", "-find", "-f", "{{if or .TestGoFiles .XTestGoFiles}}{{.ImportPath}}{{end}}", "./...")
		list.Dir = path.Join(string(c), module)
		list.Stderr = os.Stderr
		out, err := list.Output()
		if err != nil {
			return nil, fmt.Errorf("list the packages of %s: %w", module, err)
		}
		for importPath := range strings.FieldsSeq(string(out)) {
			all = append(all, "."+strings.TrimPrefix(importPath, modulePath))
		}
	}
	return all, nil
}

// packagesOf returns the packages of a part.
func (c checkout) packagesOf(ctx context.Context, p part) ([]string, error) {
	if len(p.repeats) > 0 {
		return p.repeats, nil
	}
	all, err := c.packages(ctx, rootModule, pulsarModule, integrationModule)
	return slices.DeleteFunc(all, func(pkg string) bool {
		if p.name == partTimed {
			return !c.hasTest(pkg, "TestTimed.*")
		}
		return ownerOf(pkg) != p.name && (pkg != brokersPackage || p.brokerTests == "")
	}), err
}

// testSource returns the text of a package's test files. It is empty for a pattern.
func (c checkout) testSource(pkg string) string {
	files := os.DirFS(path.Join(string(c), pkg))
	names, _ := fs.Glob(files, "*_test.go") // the pattern is valid
	var text strings.Builder
	for _, name := range names {
		data, _ := fs.ReadFile(files, name) // go test reports such a file
		text.Write(data)
	}
	return text.String()
}

// hasTest reports whether a package has a test whose whole name matches a regular expression.
func (c checkout) hasTest(pkg, names string) bool {
	return regexp.MustCompile(`(?m)^func (` + names + `)\(`).MatchString(c.testSource(pkg))
}

var (
	funcName     = regexp.MustCompile(`^func (\w*)`)
	dependsOnRun = regexp.MustCompile(`testenv\.(Slow|Full)\(|testing\.Short\(`)
)

// longTests returns a regular expression for the tests that go test -short skips, or shortens further than GOCAP_SMALL
// does. If a helper function decides that, it matches every test of the package.
func (c checkout) longTests(pkg string) string {
	var names []string
	name := ""
	for line := range strings.Lines(c.testSource(pkg)) {
		if m := funcName.FindStringSubmatch(line); m != nil {
			name = m[1]
		}
		if !strings.HasPrefix(name, "Test") {
			name = "Test.*"
		}
		if dependsOnRun.MatchString(line) {
			names = append(names, name)
		}
	}
	slices.Sort(names)
	return strings.Join(slices.Compact(names), "|")
}
