package pattern_test

import (
	"testing"

	"github.com/capbus/gocap/internal/message/pattern"
)

func TestCovers(t *testing.T) {
	t.Parallel()
	for pair, want := range map[[2]string]bool{
		{"a", "a"}: true, {"a.*", "a.b"}: true, {"a.#", "a"}: true, {"a.#", "a.*.c"}: true, {"#", "a.#"}: true, {"a.*", "a.*"}: true,
		{"a", "b"}: false, {"a.b", "a.*"}: false, {"a.*", "a.#"}: false, {"a.*", "a"}: false, {"a.#", "#"}: false,
	} {
		if got := pattern.Covers(pair[0], pair[1]); got != want {
			t.Errorf("Covers(%q, %q) is %t", pair[0], pair[1], got)
		}
	}
}
