package archtest

import (
	"os"
	"slices"
	"strings"
	"testing"
)

// A name in the source does not show that a subtest runs, because a suite omits the cases that do not apply to
// an adapter. So .ci/run full passes the output of all parts to this test, in the file that GOCAP_FULL_OUTPUT names.
func TestGuaranteesHavePassed(t *testing.T) {
	t.Parallel()
	const sample = "--- PASS: TestA (0s)\n    --- PASS: TestA/one_case (0s)\n    --- SKIP: TestA/two (0s)\nok  \tgithub.com/capbus/gocap/a\t1s\n"
	got := notPassed([]string{"a.TestA/one case", "a.TestA/two", "b.TestA"}, sample)
	if want := []string{"a.TestA/two", "b.TestA"}; !slices.Equal(got, want) {
		t.Fatalf("in the sample, %q have not passed, want %q", got, want)
	}

	file := os.Getenv("GOCAP_FULL_OUTPUT")
	if file == "" {
		return
	}
	output, err := os.ReadFile(file) //nolint:gosec // the caller's own file
	if err != nil {
		t.Fatal(err)
	}
	var names []string
	for _, g := range guarantees() {
		names = slices.Concat(names, g.bus, g.storage.tests(), g.carrier.tests())
	}
	for _, name := range notPassed(names, string(output)) {
		t.Errorf("the table names %s, which has failed or has not run", name)
	}
}

// notPassed returns the tests that the output of go test -v does not report as passed.
func notPassed(names []string, output string) []string {
	passed := map[string]bool{}
	var tests []string // the package's name follows its tests
	for line := range strings.Lines(output) {
		fields := strings.Fields(line)
		switch {
		case len(fields) > 2 && fields[0] == "---" && fields[1] == "PASS:":
			tests = append(tests, fields[2])
		case strings.HasPrefix(line, "ok  \t") || strings.HasPrefix(line, "FAIL\t"):
			for _, test := range tests {
				passed[strings.TrimPrefix(fields[1], "github.com/capbus/gocap/")+"."+test] = true
			}
			tests = nil
		}
	}
	return slices.DeleteFunc(slices.Clone(names), func(name string) bool { return passed[strings.ReplaceAll(name, " ", "_")] })
}
