package storagetest

import (
	"slices"
	"time"

	"github.com/capbus/gocap/storage"
)

func controlEraseKept(e *env) {
	const century = 100 * 365 * 24 * time.Hour
	m := e.join(storage.Inbox)
	recs := e.acceptedWithKeys(m, "", "")
	e.mustSettle(m,
		storage.Outcome{ID: recs[0].ID, Kind: storage.Fail, After: century},
		storage.Outcome{ID: recs[1].ID, Kind: storage.Fail, After: 100 * time.Hour})
	kept := e.mustRead(e.store, storage.Inbox, recs[0].ID)
	expiring := e.mustRead(e.store, storage.Inbox, recs[1].ID)
	if !kept.KeptForever() || expiring.KeptForever() {
		e.Fatalf("the failed rows expire at %v and %v", kept.ExpiresAt, expiring.ExpiresAt)
	}
	e.control(storage.Erase, storage.Inbox, recs...)
	erased := e.mustRead(e.store, storage.Inbox, kept.ID)
	if keep := erased.ExpiresAt.Sub(erased.AddedAt); keep < time.Hour-coarse || keep > time.Hour+e.cfg.patience || erased.State() != storage.StateFailed {
		e.Errorf("the erased row is %v, and expires %v after it was added; want an hour", erased.State(), keep)
	}
	if got := e.mustRead(e.store, storage.Inbox, expiring.ID).ExpiresAt; !got.Equal(expiring.ExpiresAt) {
		e.Errorf("erasing has moved an expiry from %v to %v", expiring.ExpiresAt, got)
	}
}

func controlUpdatedBefore(e *env) {
	change := func(a storage.Action) func(storage.Filter) ([]storage.ID, error) {
		return func(f storage.Filter) ([]storage.ID, error) { return e.store.Change(e.op(), a, f) }
	}
	control := func(a storage.Action) func(storage.Filter) ([]storage.ID, error) {
		return func(f storage.Filter) ([]storage.ID, error) { return e.store.Control(e.op(), a, f, time.Hour) }
	}
	replay := func(f storage.Filter) ([]storage.ID, error) {
		return e.store.Replay(e.op(), f, func(_ storage.ID, headers []byte) ([]byte, error) { return headers, nil })
	}
	m := e.join(storage.Outbox)
	for _, c := range []struct {
		name    string
		outcome storage.OutcomeKind
		apply   func(storage.Filter) ([]storage.ID, error)
	}{
		{"requeue", storage.Fail, change(storage.Requeue)},
		{"delete", storage.Fail, change(storage.Delete)},
		{"give up", storage.Retry, control(storage.GiveUp)},
		{"erase", storage.Succeed, control(storage.Erase)},
		{"replay", storage.Succeed, replay},
	} {
		rec := e.published(m)
		time.Sleep(2 * coarse) // tells UpdatedAt from AddedAt
		e.mustSettle(m, storage.Outcome{ID: rec.ID, Kind: c.outcome, After: time.Hour})
		updated := e.mustRead(e.store, storage.Outbox, rec.ID).UpdatedAt.Truncate(time.Microsecond)
		for want, before := range []time.Time{updated, updated.Add(time.Microsecond)} {
			f := storage.Filter{Box: storage.Outbox, IDs: []storage.ID{rec.ID}, UpdatedBefore: before}
			listed := e.listed(e.store, f, storage.Page{Limit: 1})
			done, err := c.apply(f)
			e.must(err, "%s", c.name)
			if len(listed) != want || len(done) != want {
				e.Errorf("%s with a bound %v after the update: %d rows listed and %d changed, want %d", c.name, before.Sub(updated), len(listed), len(done), want)
			}
		}
	}
}

func controlOrderingKeys(e *env) {
	m := e.join(storage.Inbox)
	recs := e.acceptedWithKeys(m, "a", "für\xff", "compacted", "für\xff#scope:0123456789ab", "other", "")
	e.mustSettle(m, succeed(recs[0]), storage.Outcome{ID: recs[2].ID, Kind: storage.Succeed, After: time.Hour, Compact: true})
	f := storage.Filter{Box: storage.Inbox, Group: "g", States: []storage.State{storage.StateScheduled, storage.StateSucceeded}}
	rows := e.listed(e.store, f, storage.Page{Limit: 2, Oldest: true, OrderingKeys: []string{recs[0].Key, recs[1].Key}})
	for _, rec := range recs[:4] {
		if !slices.ContainsFunc(rows, func(r *storage.Row) bool { return r.ID == rec.ID }) {
			e.Errorf("the row that was stored with the key %q is left out", rec.Key)
		}
	}
}
