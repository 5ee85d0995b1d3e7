package archtest

import (
	"os"
	"regexp"
	"strings"
	"testing"
)

// TestEveryCaseNamesItsTests checks testdata/cases.txt: its tests exist, no test
// is named after a case, and a case without tests is marked as open.
func TestEveryCaseNamesItsTests(t *testing.T) {
	t.Parallel()
	text, err := os.ReadFile("testdata/cases.txt")
	if err != nil {
		t.Fatal(err)
	}
	index := indexTests(t, moduleRoot(t))
	for line := range strings.Lines(string(text)) {
		cells := strings.Split(strings.TrimSpace(line), " | ")
		switch {
		case strings.HasPrefix(line, "#"):
		case len(cells) != 3:
			t.Errorf("want a case, a fault and its tests: %s", line)
		case !strings.HasPrefix(cells[2], "open: "):
			for name := range strings.FieldsSeq(cells[2]) {
				if !index.has(name) {
					t.Errorf("%s names %s, which is not there", cells[0], name)
				}
			}
		}
	}
	for name := range index.tests {
		if caseTest.MatchString(name) {
			t.Errorf("name %s after its behaviour, and list it for its case in testdata/cases.txt", name)
		}
	}
}

var caseTest = regexp.MustCompile(`\.TestC\d{3}`)
