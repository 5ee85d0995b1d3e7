package risk_test

import (
	"testing"

	"github.com/capbus/gocap/internal/diag/risk"
)

// The texts are those of released storages, which stored reports still have.
func TestKindOfAReleasedText(t *testing.T) {
	t.Parallel()
	for text, want := range map[string]risk.Kind{
		"PostgreSQL can lose commits in a crash because fsync is off; turn it on":                  risk.Durability,
		"an old snapshot keeps finished messages in the indexes, which slows polls":                risk.Slowness,
		"a table of messages, sagas or schedules is UNLOGGED, so a crash or a failover empties it": risk.Guarantee,
		"[risk=Citus commits plain tables without two-phase commit, so a crash can lose messages and " +
			"repeat effects; add the triggers of docs/sharding.md to cap_published]": risk.CitusTriggers,
	} {
		if got := risk.KindOf(text); got != want {
			t.Errorf("%q has the kind %d, want %d", text, got, want)
		}
	}
}
