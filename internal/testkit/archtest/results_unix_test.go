//go:build unix

package archtest

import (
	"fmt"
	"os"
	"os/exec"
	"path/filepath"
	"strings"
	"testing"
)

func TestCIResultsEndWithTheMessagesOfFailedTests(t *testing.T) {
	t.Parallel()
	var long, kept strings.Builder
	for n := 1; n <= 30; n++ {
		fmt.Fprintf(&long, "    line %d\n", n)
		if n > 30-12 {
			fmt.Fprintf(&kept, "    line %d\n", n)
		}
	}
	output := "=== RUN   TestSend\n    message of another package\n--- PASS: TestSend (0.00s)\nok  \tfirst\t0.1s\n" +
		"=== RUN   TestSend\n    unknown partition\n" +
		"=== CONT  TestPasses\n    message of a passed test\n" +
		"=== NAME  TestSend\n    exit status 1\n" +
		"--- PASS: TestPasses (0.00s)\n--- FAIL: TestSend (1.20s)\n" +
		"=== RUN   TestTable\n=== RUN   TestTable/long\n" + long.String() +
		"--- FAIL: TestTable (0.00s)\n    --- FAIL: TestTable/long (0.00s)\nFAIL\nFAIL\tsecond\t1.3s\n"
	log := filepath.Join(t.TempDir(), "tests.log")
	if err := os.WriteFile(log, []byte(output), 0o600); err != nil {
		t.Fatal(err)
	}
	script := filepath.Join(moduleRoot(t), ".ci", "results")
	summary, err := exec.CommandContext(t.Context(), script, log).Output() //nolint:gosec // the script is part of this repository
	if err != nil {
		t.Fatal(err)
	}
	if counts := "tests: 2 passed, 2 failed, 0 skipped"; !strings.HasPrefix(string(summary), counts) {
		t.Errorf("the summary does not start with %q:\n%s", counts, summary)
	}
	end := "FAIL\tsecond\t1.3s\n" +
		"\nlast output of TestSend:\n    unknown partition\n    exit status 1\n" +
		"\nlast output of TestTable/long:\n" + kept.String()
	if !strings.HasSuffix(string(summary), end) {
		t.Errorf("the summary is\n%s\nwant it to end with\n%s", summary, end)
	}
}
