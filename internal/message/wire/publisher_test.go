package wire_test

import (
	"strings"
	"testing"

	"github.com/capbus/gocap/internal/message/wire"
)

func TestScopedKeysAreAStoredFormat(t *testing.T) {
	t.Parallel()
	for _, c := range []struct{ key, publisher, topic, want string }{
		{"", "p", "t", ""},
		{"k", "", "", "k"},
		{"k", "p", "", "k#scope:882a20e6379e"},
		{"k", "p", "t", "k#scope:8f4ae97b0bfd"},
	} {
		got := wire.ScopedKey(c.key, c.publisher, c.topic)
		if got != c.want || wire.UnscopedKey(got) != c.key {
			t.Errorf("%+v: %q, which is %q without its scope", c, got, wire.UnscopedKey(got))
		}
	}
}

func TestLongScopedKeysFitAndStayDistinct(t *testing.T) {
	t.Parallel()
	const maxKeyBytes = 255
	seen := map[string]bool{}
	for length := 200; length <= 300; length++ {
		stored := wire.ScopedKey(strings.Repeat("k", length), "p", "")
		if len(stored) > maxKeyBytes || seen[stored] {
			t.Errorf("a key of %d bytes is stored as %q", length, stored)
		}
		seen[stored] = true
	}
}
