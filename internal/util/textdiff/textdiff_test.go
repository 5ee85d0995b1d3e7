package textdiff

import (
	"slices"
	"strings"
	"testing"
)

func TestDiffShowsOnlyTheChangedWords(t *testing.T) {
	t.Parallel()
	want := []Part{{`{"a":`, "10", "12"}, {`,"b":"订`, "单", ""}, {Same: `"}`}}
	if got := Diff(`{"a":10,"b":"订单"}`, `{"a":12,"b":"订"}`); !slices.Equal(got, want) {
		t.Errorf("got %q", got)
	}
}

func TestRestoreLineEnds(t *testing.T) {
	t.Parallel()
	for _, c := range [][3]string{
		{"a\nb\r\nc\rd\n", "x\r\nb\r\nc\r\ny\r\n", "x\nb\r\nc\ry\n"},
		{"a\nb\r\nc\n", "b\r\nc\r\n", "b\r\nc\n"},
		{"a\r\nb\n", "new\r\nnewer\r\na\r\nb\r\n", "new\r\nnewer\r\na\r\nb\n"},
		{"a", "a\r\nb", "a\nb"},
	} {
		if got := RestoreLineEnds(c[0], c[1]); got != c[2] {
			t.Errorf("%q edited to %q gives %q, want %q", c[0], c[1], got, c[2])
		}
	}
}

func FuzzDiff(f *testing.F) {
	f.Add("", "a")
	f.Add("a\r\n\xff b\r", "")
	f.Add(strings.Repeat("a ", maxEdits), strings.Repeat("b ", maxEdits))
	f.Fuzz(func(t *testing.T, from, to string) {
		var a, b strings.Builder
		for _, p := range Diff(from, to) {
			a.WriteString(p.Same + p.Removed)
			b.WriteString(p.Same + p.Added)
		}
		if a.String() != from || b.String() != to {
			t.Errorf("the parts give %q and %q", &a, &b)
		}
		if got := RestoreLineEnds(from, lineEnd.ReplaceAllString(from, "\r\n")); got != from {
			t.Errorf("the unedited text becomes %q", got)
		}
	})
}
