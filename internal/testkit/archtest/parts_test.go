package archtest

import (
	"io/fs"
	"os"
	"regexp"
	"slices"
	"strings"
	"testing"
)

// A part that the workflow lacks would never run at night.
func TestEveryPartOfTheFullTierHasAJobAndADescription(t *testing.T) {
	t.Parallel()
	root := os.DirFS(moduleRoot(t))
	names := func(file, pattern string) (found []string) {
		t.Helper()
		text, err := fs.ReadFile(root, file)
		if err != nil {
			t.Fatal(err)
		}
		for _, match := range regexp.MustCompile("(?m)"+pattern).FindAllStringSubmatch(string(text), -1) {
			found = append(found, strings.Fields(match[1])...)
		}
		return found
	}
	parts := names(".ci/parts", `^full_parts=\((.*)\)$`)
	if len(parts) == 0 {
		t.Fatal(".ci/parts lists no part")
	}
	if jobs := names(".github/workflows/ci.yml", `^ +- full-([a-z]+)$`); !slices.Equal(jobs, parts) {
		t.Errorf("the workflow has jobs for %q, want %q", jobs, parts)
	}
	if rows := names("docs/internals/testing.md", "^[|] `([a-z]+)` [|].*[|] [0-9]+ [|]$"); !slices.Equal(rows, parts) {
		t.Errorf("docs/internals/testing.md describes %q, want %q", rows, parts)
	}
	for _, owner := range names(".ci/parts", `\) echo ([a-z]+) ;;$`) {
		if !slices.Contains(parts, owner) {
			t.Errorf("part_of gives packages to %s, which is not in full_parts", owner)
		}
	}
}
