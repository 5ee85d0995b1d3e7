package storagetest

import (
	"slices"
	"time"

	"github.com/capbus/gocap/storage"
)

func reserveCases() []testCase {
	return []testCase{
		{"reserve/blocks", "A reserved row is the head of its new key. EndReservation requeues it, or restores it as it was.", reserveBlocks},
		{"reserve/only-failed", "Reserve changes only failed terminal rows that match, and EndReservation only those with its mark.", reserveOnlyFailed},
		{"reserve/unfinished", "Filter.Unfinished keeps a change from a row that has become terminal.", reserveUnfinished},
		{"reserve/disown", "After Disown, the former owner of an unfinished row can store no outcome, and any member can take it.", reserveDisown},
		{"reserve/recall", "After Recall, a retrying row and a terminal one that was due have no owner, and allow Requeue.", reserveRecall},
	}
}

func failFor(rec *storage.Record, keep time.Duration) storage.Outcome {
	return storage.Outcome{ID: rec.ID, Kind: storage.Fail, Attempt: 2, After: keep, Error: "rejected"}
}

// reserve reserves inbox rows under one key.
func (e *env) reserve(f storage.Filter, key string, recs ...*storage.Record) storage.Reservation {
	e.Helper()
	r := storage.Reservation{Box: storage.Inbox, Mark: storage.NewMark()}
	for _, rec := range recs {
		r.Rows = append(r.Rows, storage.ReservedRow{ID: rec.ID, Key: key, ExpiresAt: e.mustRead(e.store, r.Box, rec.ID).ExpiresAt})
	}
	e.must(e.store.Reserve(e.op(), r, f), "Reserve")
	return r
}

func (e *env) endReservation(r storage.Reservation, requeue ...*storage.Record) []storage.ID {
	e.Helper()
	requeued, err := e.store.EndReservation(e.op(), r, idsOf(requeue))
	e.must(err, "EndReservation")
	return requeued
}

func reserveBlocks(e *env) {
	const key = "für\xff"
	m := e.join(storage.Inbox)
	recs := e.acceptedWithKeys(m, "former", "", key, key)
	restored := recs[0]
	kept := recs[1]
	requeued := recs[2]
	e.mustSettle(m, failFor(restored, time.Hour), failFor(kept, 100*365*24*time.Hour), failFor(requeued, time.Hour))
	head := func() storage.Head {
		heads, err := m.Heads(e.op(), storage.HeadQuery{Group: restored.Group, Subscriber: restored.Subscriber, Keys: []string{key}})
		e.must(err, "Heads")
		if len(heads) != 1 {
			e.Fatalf("the key has %d heads", len(heads))
		}
		return heads[0]
	}
	before := []*storage.Row{e.mustRead(e.store, storage.Inbox, restored.ID), e.mustRead(e.store, storage.Inbox, kept.ID)}

	r := e.reserve(storage.Filter{}, key, restored, kept, requeued)
	h := head()
	if held, callback := storage.HeldAt(time.Now().Add(h.DueIn)); h.ID != restored.ID && h.ID != kept.ID || !held || callback {
		e.Errorf("the head is %+v, want an earlier reserved row, held without a callback", h)
	}
	for _, rec := range recs[:3] {
		if row := e.mustRead(e.store, storage.Inbox, rec.ID); !row.Reserved() || !row.Position.DueAt.Equal(r.Mark) {
			e.Errorf("a reserved row is %v and due at %v, want %v", row.State(), row.Position.DueAt, r.Mark)
		}
	}

	if got := e.endReservation(r, requeued); !slices.Equal(got, []storage.ID{requeued.ID}) {
		e.Errorf("%v were requeued, want %v", got, requeued.ID)
	}
	if h := head(); h.ID != requeued.ID || h.DueIn > 0 || h.Owner != 0 {
		e.Errorf("the head is %+v, want the requeued row, due and unowned", h)
	}
	for _, was := range before {
		row := e.mustRead(e.store, storage.Inbox, was.ID)
		sameTimes := row.ExpiresAt.Equal(was.ExpiresAt) && row.UpdatedAt.Equal(was.UpdatedAt)
		if !sameTimes || row.State() != storage.StateFailed || row.Refuses(storage.Delete) != nil || row.Retries != was.Retries || row.LastError != was.LastError {
			e.Errorf("a restored row is %+v %+v, and was %+v %+v", row, row.Record, was, was.Record)
		}
	}
}

func reserveOnlyFailed(e *env) {
	m := e.join(storage.Inbox)
	recs := e.acceptedWithKeys(m, "due", "succeeded", "calling", "held", "erased", "unmatched", "given up", "taken")
	unmatched := recs[5]
	givenUp := recs[6]
	taken := recs[7]
	other := failFor(unmatched, time.Hour)
	other.Error = "another cause"
	e.mustSettle(m, succeed(recs[1]),
		storage.Outcome{ID: recs[2].ID, Kind: storage.Fail, After: time.Hour, Callback: true, Error: "rejected"},
		storage.Outcome{ID: recs[3].ID, Kind: storage.Retry, After: storage.HoldFor(false), Error: "rejected"},
		failFor(recs[4], time.Hour), other, failFor(givenUp, time.Hour), failFor(taken, time.Hour))
	e.control(storage.Erase, storage.Inbox, recs[4])

	first := e.reserve(storage.Filter{}, "new", append(slices.Clone(recs[:5]), taken)...)
	second := e.reserve(storage.Filter{ErrorText: "rejected"}, "newer", unmatched, givenUp, taken)
	for i, rec := range recs[:6] {
		if row := e.mustRead(e.store, storage.Inbox, rec.ID); row.Reserved() || row.Key != rec.Key && !row.Erased {
			e.Errorf("row %d is reserved, or has got the key %q", i, row.Key)
		}
	}
	e.control(storage.GiveUp, storage.Inbox, givenUp)
	if got := e.endReservation(second, unmatched, givenUp, taken); len(got) > 0 {
		e.Errorf("%v were requeued without the mark", got)
	}
	e.endReservation(second)
	if row := e.mustRead(e.store, storage.Inbox, taken.ID); !row.Reserved() || row.Key != "new" {
		e.Errorf("the row of another reservation is %+v", row.Record)
	}
	e.endReservation(first)
	if got := e.endReservation(first, recs...); len(got) > 0 {
		e.Errorf("%v were requeued after the end", got)
	}
	if row := e.mustRead(e.store, storage.Inbox, recs[3].ID); !row.Held() {
		e.Errorf("the held row is %+v", row.Record)
	}
}

func reserveUnfinished(e *env) {
	m := e.join(storage.Inbox)
	recs := e.acceptedWithKeys(m, "held", "failed")
	e.mustSettle(m, storage.Outcome{ID: recs[0].ID, Kind: storage.Retry, After: storage.HoldFor(false)}, failFor(recs[1], time.Hour))
	done, err := e.store.Change(e.op(), storage.Requeue, storage.Filter{Box: storage.Inbox, IDs: idsOf(recs), Unfinished: true})
	e.must(err, "Change")
	if !slices.Equal(done, idsOf(recs[:1])) {
		e.Errorf("%v were requeued, want only the held row", done)
	}
}

func reserveDisown(e *env) {
	m := e.join(storage.Inbox)
	recs := e.acceptedWithKeys(m, "due", "finished")
	due := recs[0]
	e.mustSettle(m, failFor(recs[1], time.Hour))
	before := e.mustRead(e.store, storage.Inbox, due.ID)
	done, err := e.store.Change(e.op(), storage.Disown, storage.Filter{Box: storage.Inbox, IDs: idsOf(recs)})
	e.must(err, "Change")
	e.wantIDs("disowned", done, due.ID)
	lost, err := m.Settle(e.op(), storage.Outcome{ID: due.ID, Kind: storage.Succeed, After: time.Hour})
	e.must(err, "Settle")
	e.wantIDs("lost", lost, due.ID)
	if row := e.mustRead(e.store, storage.Inbox, due.ID); row.Owner != 0 || row.Final || !row.UpdatedAt.Equal(before.UpdatedAt) {
		e.Errorf("the disowned row is %+v %+v", row, row.Record)
	}
	taken, err := e.join(storage.Inbox).TakeOver(e.op(), storage.Query{IDs: []storage.ID{due.ID}})
	e.must(err, "TakeOver")
	e.wantIDs("taken", idsOf(taken), due.ID)
}

func reserveRecall(e *env) {
	m := e.join(storage.Inbox)
	recs := e.deliveries(6, "g", "s")
	retrying := recs[0]
	keyed := recs[1]
	terminal := recs[2]
	held := recs[3]
	keyed.Key = "a"
	held.Key = "b"
	e.accept(m, recs...)
	e.mustSettle(m,
		storage.Outcome{ID: retrying.ID, Kind: storage.Retry, Attempt: 2},
		storage.Outcome{ID: keyed.ID, Kind: storage.Retry, Attempt: 2},
		storage.Outcome{ID: terminal.ID, Kind: storage.Fail, Attempt: 2, After: time.Hour, Callback: true},
		storage.Outcome{ID: held.ID, Kind: storage.Retry, Attempt: 2, After: storage.HoldFor(false)},
		succeed(recs[4]))
	failedAt := e.mustRead(e.store, storage.Inbox, terminal.ID).UpdatedAt
	done, err := e.store.Change(e.op(), storage.Recall, storage.Filter{Box: storage.Inbox, IDs: idsOf(recs)})
	if err != nil {
		e.Fatalf("Change: %v", err)
	}
	e.wantIDs("recalled", done, retrying.ID, keyed.ID, terminal.ID)
	for _, rec := range recs[:3] {
		row := e.mustRead(e.store, storage.Inbox, rec.ID)
		if row.Owner != 0 || row.Retries != 2 || row.Final != (rec == terminal) || row.Refuses(storage.Requeue) != nil || row.DueIn > storage.RecallWait+time.Second {
			e.Errorf("the recalled row is %+v %+v", row, row.Record)
		}
	}
	if row := e.mustRead(e.store, storage.Inbox, terminal.ID); !row.UpdatedAt.Equal(failedAt) {
		e.Errorf("Recall moves UpdatedAt from %s to %s", failedAt, row.UpdatedAt)
	}
}
