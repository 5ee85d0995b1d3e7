package sqlqueue_test

import (
	"strings"
	"testing"

	"github.com/capbus/gocap/transport/sqlqueue"
)

func TestOnlyAGroupThatVanishedIsALoss(t *testing.T) {
	t.Parallel()
	inEachSchema(t, func(t *testing.T, k kind, dsn string) {
		t.Helper()
		tr := open(t, sqlqueue.Config{DSN: dsn})
		declare(t, tr, "g", "h")
		must(t, tr.Unbind(t.Context(), "g", "a.#"))
		must(t, tr.DropGroup(t.Context(), "h"))
		declare(t, tr, "g", "h")
		if losses := tr.Audit(t.Context()).Losses; len(losses) > 0 {
			t.Errorf("after an operator's changes, Audit reports %q", losses)
		}

		t.Log("the tables are emptied, and another instance restores the group first")
		truncateAll(t, k, dsn)
		declare(t, open(t, sqlqueue.Config{DSN: dsn}), "g")
		declare(t, tr, "g")
		if losses := tr.Audit(t.Context()).Losses; len(losses) != 1 || !strings.HasPrefix(losses[0], "group g disappeared") {
			t.Errorf("Audit reports %q, want the loss of group g", losses)
		}
	})
}
