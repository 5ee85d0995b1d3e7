package storagetest

import (
	"context"
	"time"

	"github.com/capbus/gocap/storage"
)

func purgeCases() []testCase {
	const why = "Purge deletes up to p.Limit rows of a table that are terminal, with nothing more to do, and have expired. "
	return []testCase{
		{"purge/exactly", why, purgeExactly},
		{"purge/callback-pending", why + "A row with a pending failure callback is kept.", purgeCallback},
		{"purge/limit", why + "It returns the number of rows deleted, so that a full batch is followed by the next at once.", purgeLimit},
		{"purge/box-and-version", why, purgeScope},
		{"purge/grace", "Grace spares the rows that have expired more recently than this.", purgeGrace},
		{"purge/except", "Except spares the inbox rows of these groups, and Within the rows that have expired longer ago than that.", purgeExcept},
		{"purge/needed", "The rows with a given id that Needed returns are not deleted, and expire again after Extension.", purgeNeeded},
		{"purge/century", why + "A row that stays until an operator acts expires after a century.", purgeCentury},
	}
}

// purged purges until so many rows are gone in all, and then once more.
func (e *env) purged(box storage.Box, want int) {
	e.Helper()
	got := 0
	e.eventually("expired rows are purged", func() bool {
		got += e.purge(box, 100)
		return got >= want
	})
	if got += e.purge(box, 100); got != want {
		e.Errorf("purge deleted %d %v rows, want %d", got, box, want)
	}
}

func purgeExactly(e *env) {
	m := e.join(storage.Inbox)
	recs := e.deliveries(7, "g", "s")
	e.accept(m, recs...)
	soon, later := time.Millisecond, time.Hour
	e.mustSettle(m,
		storage.Outcome{ID: recs[0].ID, Kind: storage.Succeed, After: soon},
		storage.Outcome{ID: recs[1].ID, Kind: storage.Fail, After: soon},
		storage.Outcome{ID: recs[2].ID, Kind: storage.Succeed, After: later},
		storage.Outcome{ID: recs[3].ID, Kind: storage.Fail, After: later},
		storage.Outcome{ID: recs[4].ID, Kind: storage.Retry, After: soon},
		storage.Outcome{ID: recs[5].ID, Kind: storage.Postpone, After: soon})
	waiting := e.waiting(m)
	e.purged(storage.Inbox, 2)
	e.wantSet("unfinished", e.due(m, byID(recs...)), recs[4], recs[5], recs[6])
	e.wantRows("unmatched", e.unmatched(m, 0, 10, "g"), waiting)
	var twins []*storage.Record
	for _, rec := range recs {
		twins = append(twins, again(rec))
	}
	e.wantSet("new after the purge", e.accept(m, twins...), twins[0], twins[1])
}

func purgeCallback(e *env) {
	m := e.join(storage.Outbox)
	pending, plain := e.published(m), e.published(m)
	e.mustSettle(m,
		storage.Outcome{ID: pending.ID, Kind: storage.Fail, After: time.Millisecond, Callback: true},
		storage.Outcome{ID: plain.ID, Kind: storage.Fail, After: time.Millisecond})
	e.purged(storage.Outbox, 1)
	if r := e.mustRow(m, pending); !r.Final {
		e.Errorf("the row with a pending callback is not final")
	}
	e.mustSettle(m, storage.Outcome{ID: pending.ID, Kind: storage.CallbackDone})
	e.purged(storage.Outbox, 1)
}

func purgeLimit(e *env) {
	m := e.join(storage.Outbox)
	recs := e.messages(5, m)
	e.publish(recs...)
	var outcomes []storage.Outcome
	for _, rec := range recs {
		outcomes = append(outcomes, storage.Outcome{ID: rec.ID, Kind: storage.Succeed, After: time.Millisecond})
	}
	e.mustSettle(m, outcomes...)
	// A sixth one, settled after the others, is the sign that they have expired.
	last := given(e.message(m))
	e.publish(last)
	e.mustSettle(m, storage.Outcome{ID: last.ID, Kind: storage.Succeed, After: time.Millisecond})
	var batches []int
	total := 0
	e.eventually("six rows are purged, at most two at once", func() bool {
		n := e.purge(storage.Outbox, 2)
		if n > 2 {
			e.Fatalf("purge deleted %d rows, the limit is 2", n)
		}
		batches = append(batches, n)
		total += n
		return total >= 6
	})
	if n := e.purge(storage.Outbox, 2); n != 0 || total != 6 {
		e.Errorf("purge deleted %v and %d rows, want six in all", batches, n)
	}
	e.publish(e.twin(last))
}

func purgeScope(e *env) {
	foreign := e.other()
	out := e.join(storage.Outbox)
	in := e.join(storage.Inbox)
	fm := foreign.join(storage.Outbox)
	sent := e.published(out)
	received := e.accepted(in)
	theirs := foreign.published(fm)
	expired := func(rec *storage.Record) storage.Outcome {
		return storage.Outcome{ID: rec.ID, Kind: storage.Succeed, After: time.Microsecond} // all have expired before the first purge
	}
	e.mustSettle(fm, expired(theirs))
	e.mustSettle(in, expired(received))
	e.mustSettle(out, expired(sent))
	e.purged(storage.Outbox, 1)
	e.wantRows("the inbox after a purge of the outbox", e.accept(in, again(received)))
	e.purged(storage.Inbox, 1)
	foreign.purged(storage.Outbox, 1)
}

// expiredIn stores a row of a group that expires at once.
func (e *env) expiredIn(m storage.Member, group string) *storage.Record {
	e.Helper()
	rec := e.deliveries(1, group, "s")[0]
	e.accept(m, rec)
	e.mustSettle(m, storage.Outcome{ID: rec.ID, Kind: storage.Succeed, After: time.Microsecond})
	return rec
}

// purgeInbox completes p, and returns the number of deleted rows.
func (e *env) purgeInbox(p storage.Purge) int {
	e.Helper()
	p.Box = storage.Inbox
	p.Version = e.version
	p.Limit = 1
	n, err := e.store.Purge(e.op(), p)
	e.must(err, "purge")
	return n
}

func purgeGrace(e *env) {
	m := e.join(storage.Inbox)
	e.expiredIn(m, "g")
	e.expiredIn(m, "g")
	e.eventually("a row is purged after its grace", func() bool { return e.purgeInbox(storage.Purge{Grace: 20 * time.Millisecond}) == 1 })
	if n := e.purgeInbox(storage.Purge{Grace: 14 * 24 * time.Hour}); n != 0 {
		e.Errorf("purge deleted %d rows within their grace", n)
	}
	e.purged(storage.Inbox, 1)
}

func purgeExcept(e *env) {
	m := e.join(storage.Inbox)
	spared := []*storage.Record{e.expiredIn(m, "a"), e.expiredIn(m, "订单")}
	e.expiredIn(m, "A")
	e.expiredIn(m, "b")
	p := storage.Purge{Except: []string{"a", "订单"}, Within: time.Hour}
	for range 2 {
		e.eventually("a row behind the spared ones is purged", func() bool { return e.purgeInbox(p) == 1 })
	}
	if n := e.purgeInbox(p); n != 0 {
		e.Errorf("purge deleted %d more rows", n)
	}
	e.wantRows("redeliveries to the spared groups", e.accept(m, again(spared[0]), again(spared[1])))

	e.eventually("one of them is purged after a grace", func() bool { return e.purgeInbox(storage.Purge{Grace: 20 * time.Millisecond}) == 1 })
	e.expiredIn(m, "witness")
	e.eventually("the other has expired 20 ms ago", func() bool {
		return e.purgeInbox(storage.Purge{Grace: 20 * time.Millisecond, Except: p.Except, Within: time.Hour}) == 1
	})
	if n := e.purgeInbox(storage.Purge{Except: []string{"b"}, Within: 10 * time.Millisecond}); n != 0 {
		e.Errorf("purge deleted %d rows that had expired before Within", n)
	}
}

func purgeCentury(e *env) {
	const century = 100 * 365 * 24 * time.Hour
	in, out := e.join(storage.Inbox), e.join(storage.Outbox)
	handled := e.accepted(in)
	sent := e.published(out)
	faulty := e.deliveries(1, "g", "")[0]
	faulty.Fault = "unreadable"
	faulty.FaultExpires = century
	e.accept(in, faulty)
	e.mustSettle(in, storage.Outcome{ID: handled.ID, Kind: storage.Fail, After: century})
	e.mustSettle(out, storage.Outcome{ID: sent.ID, Kind: storage.Fail, After: century})
	for rec, box := range map[*storage.Record]storage.Box{handled: storage.Inbox, faulty: storage.Inbox, sent: storage.Outbox} {
		e.purged(box, 0)
		r := e.mustRead(e.store, box, rec.ID)
		if kept := r.ExpiresAt.Sub(r.AddedAt); r.State() != storage.StateFailed || r.Held() || (kept-century).Abs() > time.Hour {
			e.Errorf("a row in %v is %v, and kept for %s", box, r.State(), kept)
		}
	}
}

func purgeNeeded(e *env) {
	m := e.join(storage.Outbox)
	needed := e.message(m)
	unneeded := e.message(m)
	failed := e.message(m)
	plain := e.message(m)
	unexpired := e.message(m)
	for _, rec := range []*storage.Record{needed, unneeded, failed, unexpired} {
		rec.Headers = append(rec.Headers, '\n')
	}
	e.publish(needed, unneeded, failed, plain, unexpired)
	soon := func(rec *storage.Record, kind storage.OutcomeKind) storage.Outcome {
		return storage.Outcome{ID: rec.ID, Kind: kind, After: time.Millisecond}
	}
	e.mustSettle(m, soon(needed, storage.Succeed), soon(unneeded, storage.Succeed), soon(failed, storage.Fail), soon(plain, storage.Succeed), succeed(unexpired))

	asked := map[storage.SentID]int{}
	p := storage.Purge{Box: storage.Outbox, Version: e.version, Limit: 1, Extension: time.Hour}
	p.Needed = func(ctx context.Context, expired []storage.SentID) (ids []storage.ID, _ error) {
		for _, row := range expired {
			asked[row]++
			if row.ID == needed.ID {
				ids = append(ids, row.ID)
			}
		}
		return ids, e.store.Check(ctx)
	}
	deleted := 0
	purge := func() {
		n, err := e.store.Purge(e.op(), p)
		e.must(err, "purge")
		deleted += n
	}
	e.eventually("the other rows are purged", func() bool {
		purge()
		return deleted >= 3
	})
	purge()
	purge()
	e.wantSet("after the purge", e.all(e.store, storage.Filter{Box: storage.Outbox}), needed, unexpired)
	if len(asked) != 2 || asked[storage.SentID{ID: needed.ID, Topic: needed.Topic}] != 1 || asked[storage.SentID{ID: unneeded.ID, Topic: unneeded.Topic}] == 0 {
		e.Errorf("Needed was asked about %v, want %s once, and %s", asked, needed.ID, unneeded.ID)
	}
}
