package cap_test

import (
	"errors"
	"strings"
	"testing"

	"github.com/capbus/gocap/cap"
	"github.com/capbus/gocap/cap/internal/testrig"
	"github.com/capbus/gocap/storage"
)

// TestIDForNeverChanges pins ids that users have stored. With other results, a job would run again after an upgrade.
func TestIDForNeverChanges(t *testing.T) {
	t.Parallel()
	for want, got := range map[string]string{
		"4e9115c2-ce06-8ba5-969c-030894e34486": cap.IDFor("receipt.due", "order-17"),
		"0c7d84cf-a5b4-8104-91ae-54fe2ed996ce": cap.IDFor("export.requested", "acme", "7f3c"),
		"2be71ae9-9bff-830c-8f46-86fe169fde66": cap.IDFor("t", "订单", "\x00\xff"), //nolint:gosmopolitan // lengths are in bytes
		"0f96530f-ef69-8edb-ac35-0ba5156f5035": cap.IDFor("t", strings.Repeat("x", 100000)),
	} {
		if got != want {
			t.Errorf("got %s, want %s", got, want)
		}
	}
}

func TestIDForTellsItsArgumentsApart(t *testing.T) {
	t.Parallel()
	seen := map[string][]string{}
	for _, args := range [][]string{
		{"t", "abc"},
		{"u", "abc"},
		{"t", "ABC"},
		{"t", "abc "},
		{"ta", "bc"},
		{"t", "ab", "c"},
		{"t", "a", "bc"},
		{"t", "c", "ab"},
		{"t", "ab\x00c"},
		{"t", "ab\x001\x00c"},
	} {
		id := cap.IDFor(args[0], args[1:]...)
		if other, ok := seen[id]; ok {
			t.Errorf("%q and %q have the same id", args, other)
		}
		seen[id] = args
	}
}

func TestIDForOfEmptyTextFailsThePublish(t *testing.T) {
	t.Parallel()
	r := testrig.New(t, cap.Options{})
	for _, id := range []string{cap.IDFor("t"), cap.IDFor("t", ""), cap.IDFor("t", "user", ""), cap.IDFor("", "key")} {
		err := r.Publish(t.Context(), cap.NoTx, "t", "job", cap.WithID(id))
		if err == nil || errors.Is(err, cap.ErrDuplicate) || !strings.Contains(err.Error(), "cap.IDFor") {
			t.Errorf("got %v, want an error that names cap.IDFor", err)
		}
	}
	if n := len(r.Store.Records(storage.Outbox)); n != 0 {
		t.Errorf("%d messages are stored", n)
	}
}
