package storagetest

import (
	"slices"
	"time"

	"github.com/capbus/gocap/storage"
)

func inspectBlockedKeys(e *env) {
	blocked := func(b storage.Box, most, limit int) storage.BlockedKeys {
		found, err := e.store.BlockedKeys(e.op(), b, e.version, most, limit)
		e.must(err, "BlockedKeys")
		return found
	}
	m := e.join(storage.Inbox)
	heads := e.acceptedWithKeys(m, "z snoozed", "retrying", "a held", "due", "alone", "failed")
	behind := e.acceptedWithKeys(m, "z snoozed", "z snoozed", "retrying", "a held", "due", "failed", "failed", "")
	e.mustSettle(m,
		storage.Outcome{ID: heads[0].ID, Kind: storage.Postpone, After: time.Hour},
		storage.Outcome{ID: heads[1].ID, Kind: storage.Retry, Attempt: 1},
		storage.Outcome{ID: heads[2].ID, Kind: storage.Retry, After: storage.HoldFor(false)},
		storage.Outcome{ID: heads[4].ID, Kind: storage.Retry, After: time.Hour},
		failFor(heads[5], time.Hour),
		storage.Outcome{ID: behind[4].ID, Kind: storage.Retry, After: time.Hour})
	want := []storage.BlockedKey{{Head: heads[0].ID, Waiting: 2}, {Head: heads[1].ID, Waiting: 1}, {Head: heads[2].ID, Waiting: 1}}
	for _, limit := range []int{2, 10} {
		if got := blocked(storage.Inbox, 100, limit); got.Partial || got.Total != len(want) || !slices.Equal(got.Keys, want[:min(limit, len(want))]) {
			e.Errorf("with a limit of %d, got %+v, want the first of %+v", limit, got, want)
		}
	}
	if got := blocked(storage.Inbox, 3, 10); !got.Partial && !slices.Equal(got.Keys, want) {
		e.Errorf("a bounded scan gives %+v, and is not partial", got)
	}
	if got := blocked(storage.Outbox, 100, 10); got.Partial || got.Total+len(got.Keys) > 0 {
		e.Errorf("the empty outbox gives %+v", got)
	}
}
