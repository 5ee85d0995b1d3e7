package storagetest

import (
	"slices"
	"time"

	"github.com/capbus/gocap/storage"
)

func faultCases() []testCase {
	const why = "A record with a Fault is inserted as permanently failed, with that error. "
	return []testCase{
		{"fault/final", why, faultFinal},
		{"fault/callback", why + "FaultCallback: the failed callback is pending.", faultCallback},
		{"fault/unmatched", why + "If its callback is pending, the member owns it even without a Subscriber.", faultUnmatched},
		{"fault/expires", why + "FaultExpires: until it expires.", faultExpires},
		{"fault/dedup", "Records that already exist are skipped.", faultDedup},
	}
}

// faulty returns a record that is to be stored as failed.
func (e *env) faulty(subscriber, why string, callback bool) *storage.Record {
	rec := e.delivery("g", subscriber)
	rec.Fault = why
	rec.FaultExpires = time.Hour
	rec.FaultCallback = callback
	return rec
}

func faultFinal(e *env) {
	m := e.join(storage.Inbox)
	rec := e.faulty("s", "cannot be read", false)
	e.wantRows("fresh", e.accept(m, rec), rec)
	e.wantRows("due", e.due(m, allOf("g", "s")))
	e.staysFinal(m, rec)
}

func faultCallback(e *env) {
	m := e.join(storage.Inbox)
	plain, rec := e.delivery("g", "s"), e.faulty("s", "\t a\x00b \xff\t\n\t\n", true)
	e.wantSet("fresh", e.accept(m, plain, rec), plain, rec)
	r := e.mustRow(m, rec)
	e.checkContent(r, rec)
	if r.Status != storage.Failed || !r.Final || r.LastError != storage.CleanError(rec.Fault) || r.Owner != m.Number() || r.Retries != 0 {
		e.Errorf("a faulty row with a pending callback: %+v", *r)
	}
	e.wantSet("due", e.due(m, allOf("g", "s")), plain, rec)
	e.mustSettle(m, storage.Outcome{ID: rec.ID, Kind: storage.CallbackDone})
	e.staysFinalBeside(m, rec, plain)
}

// staysFinalBeside checks that a row has ended and its neighbour has not.
func (e *env) staysFinalBeside(m storage.Member, rec, neighbour *storage.Record) {
	e.Helper()
	e.wantRows("after the callback", e.due(m, allOf("g", "s")), neighbour)
	e.wantRows("accepted once more", e.accept(m, again(rec)))
}

func faultUnmatched(e *env) {
	m := e.join(storage.Inbox)
	silent, pending := e.faulty("", "no name", false), e.faulty("", "no name", true)
	e.accept(m, silent, pending)
	waiting, err := m.Unmatched(e.op(), []string{"g"}, 0, 10)
	e.must(err, "unmatched")
	e.wantRows("waiting for a subscription", waiting)
	for _, rec := range []*storage.Record{silent, pending} {
		got, err := m.Split(e.op(), rec, e.delivery("g", "s"))
		e.must(err, "split")
		e.wantRows("split of a final row", got)
	}
	if r := e.mustRow(m, pending); !r.Final || r.Owner != m.Number() {
		e.Errorf("a faulty unmatched row with a pending callback: %+v", *r)
	}
	e.wantRows("due in the queue without a subscriber", e.due(m, allOf("g", "")), pending)
	e.mustSettle(m, storage.Outcome{ID: pending.ID, Kind: storage.CallbackDone})
	e.wantRows("after the callback", e.due(m, byID(pending, silent)))
}

func faultExpires(e *env) {
	m := e.join(storage.Inbox)
	soon := e.faulty("s", "x", false)
	pending := e.faulty("s", "x", true)
	later := e.faulty("s", "x", false)
	soon.FaultExpires = time.Millisecond
	pending.FaultExpires = time.Millisecond
	e.accept(m, soon, pending, later)
	deleted := 0
	e.eventually("the expired row is purged", func() bool {
		deleted += e.purge(storage.Inbox, 10)
		return deleted > 0
	})
	deleted += e.purge(storage.Inbox, 10)
	if deleted != 1 {
		e.Errorf("%d rows were purged, want the expired one without a pending callback", deleted)
	}
	e.mustRow(m, pending)
	next := again(soon)
	fresh := e.accept(m, next, again(pending), again(later))
	if !slices.Equal(idsOf(fresh), []storage.ID{next.ID}) {
		e.Errorf("after the purge %d records are new, want the purged one", len(fresh))
	}
}

func faultDedup(e *env) {
	m := e.join(storage.Inbox)
	rec := e.accepted(m)
	twin := again(rec)
	twin.Fault = "x"
	twin.FaultExpires = time.Hour
	e.wantRows("a faulty redelivery of a good message", e.accept(m, twin))
	e.wantRows("still due", e.due(m, allOf("g", "s")), rec)
}
