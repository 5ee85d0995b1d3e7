package wire_test

import (
	"strings"
	"testing"
	"time"

	"github.com/capbus/gocap/internal/message/wire"
)

func FuzzDeadline(f *testing.F) {
	f.Add("id", "id 2026-03-01T12:00:00Z")
	f.Add("id", "other 2026-03-01T12:00:00Z")
	f.Add("", "\xff")
	f.Fuzz(func(t *testing.T, id, value string) {
		if _, ok := wire.Deadline(id, wire.EncodeHeaders(map[string]string{wire.HeaderExpires: value})); ok && !strings.HasPrefix(value, id+" ") {
			t.Errorf("%q applies to message %q", value, id)
		}
		want := time.Unix(1_800_000_000, 5)
		if got, ok := wire.Deadline("id", wire.EncodeHeaders(map[string]string{wire.HeaderExpires: wire.Expires("id", want), "other": value})); !ok || !got.Equal(want) {
			t.Errorf("beside %q, the deadline is %s, %t", value, got, ok)
		}
	})
}
