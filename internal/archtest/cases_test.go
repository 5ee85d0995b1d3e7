package archtest

import (
	"os"
	"regexp"
	"strings"
	"testing"
)

// TestEveryCaseNamesItsTests checks testdata/cases.txt: its tests exist, a test
// named after a case is listed for it, and a case without tests is marked as open.
func TestEveryCaseNamesItsTests(t *testing.T) {
	t.Parallel()
	text, err := os.ReadFile("testdata/cases.txt")
	if err != nil {
		t.Fatal(err)
	}
	index, listed := indexTests(t, moduleRoot(t)), map[string]bool{}
	for line := range strings.Lines(string(text)) {
		cells := strings.Split(strings.TrimSpace(line), " | ")
		switch {
		case strings.HasPrefix(line, "#"):
		case len(cells) != 3:
			t.Errorf("want a case, a fault and its tests: %s", line)
		case !strings.HasPrefix(cells[2], "open: "):
			for name := range strings.FieldsSeq(cells[2]) {
				if listed[cells[0]+name] = true; !index.has(name) {
					t.Errorf("%s names %s, which is not there", cells[0], name)
				}
			}
		}
	}
	for name := range index.tests {
		if m := caseTest.FindStringSubmatch(name); m != nil && !listed[m[1]+name] {
			t.Errorf("%s is not listed for %s", name, m[1])
		}
	}
}

var caseTest = regexp.MustCompile(`\.Test(C\d{3})`)
