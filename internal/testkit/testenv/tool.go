package testenv

import (
	"fmt"
	"os/exec"
	"slices"
	"testing"
)

// A Tool is a program that tests find on PATH and run themselves. test.sh installs
// the missing ones where it can.
type Tool struct {
	Name    string
	Aliases []string // its names on other systems
	Package string   // the Debian package
	Service string   // the system service that the package enables, if any
}

// Tools lists the programs that tests may ask Program for.
func Tools() []Tool {
	return []Tool{
		{Name: "prometheus", Package: "prometheus", Service: "prometheus"},
		{Name: "kcat", Package: "kcat"},
		{Name: "redis-cli", Package: "redis-tools"},
		{Name: "redis-server", Package: "redis-server", Service: "redis-server"},
		{Name: "promtool", Package: "prometheus"},
		{Name: "java", Package: "default-jdk-headless"},
		{Name: "javac", Package: "default-jdk-headless"},
		{Name: "mvn", Package: "maven"},
		{Name: "chromium", Aliases: []string{"google-chrome", "chromium-browser"}, Package: "chromium"},
	}
}

// Path returns the path of the program, or an error that says how to install it.
func (t Tool) Path() (string, error) {
	for _, name := range append([]string{t.Name}, t.Aliases...) {
		if path, err := exec.LookPath(name); err == nil {
			return path, nil
		}
	}
	return "", fmt.Errorf("%s is not on PATH: install it (on Debian: sudo apt-get install %s)", t.Name, t.Package)
}

// Program returns the path of one of the Tools. It skips the test under go test
// -short, and calls Missing if the program is not installed.
func Program(tb testing.TB, name string) string {
	tb.Helper()
	tools := Tools()
	i := slices.IndexFunc(tools, func(t Tool) bool { return t.Name == name })
	if i < 0 {
		tb.Fatalf("testenv: unknown program %q; add it to testenv.Tools", name)
	}
	Slow(tb)
	path, err := tools[i].Path()
	if err != nil {
		Missing(tb, err.Error())
	}
	return path
}
