package dashboard

import (
	"io/fs"
	"os"
	"strings"
	"testing"

	"github.com/capbus/gocap/internal/diag/condition"
)

func TestRemediesMatchTheNotesAndTheManual(t *testing.T) {
	t.Parallel()
	root := os.DirFS("..")
	read := func(path string) string {
		t.Helper()
		content, err := fs.ReadFile(root, path)
		if err != nil {
			t.Fatal(err)
		}
		return string(content)
	}
	var sources strings.Builder
	for _, dir := range []string{"internal/monitor", "internal/consumer", "internal/diag", "internal/schedule", "operator"} {
		err := fs.WalkDir(root, dir, func(path string, _ fs.DirEntry, err error) error {
			if strings.HasSuffix(path, ".go") && !strings.HasSuffix(path, "_test.go") && !strings.Contains(path, "/condition/") {
				sources.WriteString(read(path))
			}
			return err
		})
		if err != nil {
			t.Fatal(err)
		}
	}
	languages, err := loadLanguages()
	if err != nil {
		t.Fatal(err)
	}
	remedies := noteRemedies("", condition.Subject{})
	for _, kind := range condition.Phrases() {
		if !strings.Contains(sources.String(), string(kind)) || remedies[kind].Link == "" {
			t.Errorf("no note has %q, or it has no remedy", kind)
		}
	}
	for kind, r := range remedies {
		if condition.Decode(string(kind), nil).Kind != kind || languages["zh"].texts[r.Label] == "" {
			t.Errorf("%q is not decoded, or its label %q is not translated", kind, r.Label)
		}
		if target, ok := strings.CutPrefix(r.Link, manualURL); ok {
			page, anchor, _ := strings.Cut(target, "#")
			if !strings.Contains(strings.ToLower(read("docs/"+page)), "# "+strings.ReplaceAll(anchor, "-", " ")) {
				t.Errorf("the manual lacks %s", target)
			}
		}
	}
}
