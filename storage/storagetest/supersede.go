package storagetest

import (
	"bytes"
	"slices"
	"sync/atomic"
	"time"

	"github.com/capbus/gocap/storage"
)

func supersedeCases() []testCase {
	const why = "Supersede atomically deletes a failed inbox row of any version, and inserts rec as Accept does. "
	return []testCase{
		{"supersede/replaces", why, supersedeReplaces},
		{"supersede/version", why, supersedeVersion},
		{"supersede/only-failed", why + "The row must be terminal and not erased.", supersedeOnlyFailed},
		{"supersede/callback", why + "The row may have a pending callback only if rec has one too.", supersedeCallback},
		{"supersede/once", why + "Concurrent deliveries and operators leave one row.", supersedeOnce},
		{"supersede/find", "FindFailed is FindReceived for the rows in StateFailed that are not erased.", supersedeFind},
	}
}

func failure(rec *storage.Record) storage.Outcome {
	return storage.Outcome{ID: rec.ID, Kind: storage.Fail, Attempt: 3, After: time.Hour, Error: "refused"}
}

// republished returns a later publication of a message.
func republished(rec *storage.Record) *storage.Record {
	next := again(rec)
	next.Headers = []byte(`{"published":"again"}`)
	next.Body = []byte("another body")
	return next
}

// supersede may be called from any goroutine.
func (e *env) supersede(m storage.Member, failed, rec *storage.Record) (inserted bool) {
	e.Helper()
	err := patiently(func() (err error) {
		inserted, err = m.Supersede(e.op(), failed.ID, rec)
		return err
	})
	if err != nil {
		e.Errorf("Supersede: %v", err)
	}
	return inserted
}

func supersedeReplaces(e *env) {
	m, other := e.join(storage.Inbox), e.join(storage.Inbox)
	recs := e.acceptedWithKeys(m, "k", "k")
	e.mustSettle(m, failure(recs[0]))
	next := republished(recs[0])
	next.Body = bytes.Repeat([]byte("\xff\x00"), storage.MaxEditBytes)
	if !e.supersede(other, recs[0], next) {
		e.Fatalf("a failed row is not replaced")
	}
	e.wantSet("the inbox", e.all(e.store, storage.Filter{Box: storage.Inbox}), recs[1], next)
	row := e.mustRow(other, next)
	e.checkContent(row, next)
	if row.State() != storage.StateScheduled || row.Retries != 0 || row.LastError != "" {
		e.Errorf("the new row is %v after %d attempts: %s", row.State(), row.Retries, row.LastError)
	}
	if h := e.headOf(m, "k"); h.ID != recs[1].ID {
		e.Errorf("the new row has overtaken one that waited for its key")
	}
	e.mustSettle(m, succeed(recs[1]))
	if h := e.headOf(m, "k"); h.ID != next.ID {
		e.Errorf("the new row does not follow in its key")
	}
	e.wantRows("a redelivery", e.accept(m, again(recs[0])))
}

func supersedeVersion(e *env) {
	former := e.other()
	old := former.join(storage.Inbox)
	failed := former.accepted(old)
	former.mustSettle(old, failure(failed))
	next := republished(failed)
	next.Version = e.version
	if !e.supersede(e.join(storage.Inbox), failed, next) {
		e.Fatalf("a failed row of another version is not replaced")
	}
	former.wantRows("the former version", former.all(e.store, storage.Filter{Box: storage.Inbox}))
	e.wantRows("the new version", e.all(e.store, storage.Filter{Box: storage.Inbox}), next)
}

func supersedeOnlyFailed(e *env) {
	m := e.join(storage.Inbox)
	recs := e.acceptedWithKeys(m, "scheduled", "succeeded", "retrying", "held", "callback", "erased", "given up in flight")
	owing := failure(recs[4])
	owing.Callback = true
	e.mustSettle(m, succeed(recs[1]), storage.Outcome{ID: recs[2].ID, Kind: storage.Retry, Attempt: 1, After: time.Hour}, hold(recs[3]), owing, failure(recs[5]))
	e.control(storage.Erase, storage.Inbox, recs[5])
	e.control(storage.GiveUp, storage.Inbox, recs[6])
	unknown := e.deliveries(1, "g", "s")[0]
	for _, rec := range append(slices.Clone(recs), unknown) {
		if e.supersede(m, rec, republished(rec)) {
			e.Errorf("the row %q is replaced", rec.Key)
		}
	}
	e.wantSet("the inbox", e.all(e.store, storage.Filter{Box: storage.Inbox}), recs...)
	for _, rec := range []*storage.Record{recs[4], recs[6]} {
		e.mustSettle(m, storage.Outcome{ID: rec.ID, Kind: storage.CallbackDone})
		if !e.supersede(m, rec, republished(rec)) {
			e.Errorf("the row %q is not replaced after CallbackDone", rec.Key)
		}
	}
}

func supersedeCallback(e *env) {
	m, other := e.join(storage.Inbox), e.join(storage.Inbox)
	failed := e.acceptedWithKeys(m, "k")[0]
	owing := failure(failed)
	owing.Callback = true
	e.mustSettle(m, owing)
	next := republished(failed)
	next.Fault = "refused"
	next.FaultHold = true
	if e.supersede(other, failed, next) {
		e.Fatalf("a pending callback is dropped")
	}
	next.FaultCallback = true
	if !e.supersede(other, failed, next) {
		e.Fatalf("the row is not replaced by one with a pending callback")
	}
	e.mustSettle(other, storage.Outcome{ID: next.ID, Kind: storage.Retry, Attempt: 3, After: storage.HoldFor(true)})
	e.wantSet("the inbox", e.all(e.store, storage.Filter{Box: storage.Inbox}), next)
	row := e.mustRow(other, next)
	if held, pending := storage.HeldAt(row.Position.DueAt); !held || !pending || row.Retries != 3 || row.LastError != "refused" {
		e.Errorf("the new row is due at %v after %d attempts: %s", row.Position.DueAt, row.Retries, row.LastError)
	}
}

func supersedeOnce(e *env) {
	members := []storage.Member{e.join(storage.Inbox), e.join(storage.Inbox)}
	const rounds = 10
	for range rounds {
		failed := e.accepted(members[0])
		e.mustSettle(members[0], failure(failed))
		var runs atomic.Int64
		together(4, func(i int) {
			var n int
			err := patiently(func() error {
				switch i {
				case 0:
					fresh, err := members[0].Accept(e.op(), again(failed))
					n = len(fresh)
					return err
				case 1:
					requeued, err := e.store.Change(e.op(), storage.Requeue, storage.Filter{Box: storage.Inbox, IDs: []storage.ID{failed.ID}})
					n = len(requeued)
					return err
				}
				if e.supersede(members[i%2], failed, republished(failed)) {
					n = 1
				}
				return nil
			})
			if err != nil {
				e.Errorf("beside Supersede: %v", err)
			}
			runs.Add(int64(n))
		})
		if runs.Load() != 1 {
			e.Fatalf("a redelivery, a retry and two publications make the message run %d times", runs.Load())
		}
	}
	if rows := e.all(e.store, storage.Filter{Box: storage.Inbox}); len(rows) != rounds {
		e.Errorf("%d messages have %d rows", rounds, len(rows))
	}
}

func supersedeFind(e *env) {
	m := e.join(storage.Inbox)
	recs := e.acceptedWithKeys(m, "failed", "held", "succeeded", "scheduled", "retrying", "erased")
	retry := storage.Outcome{ID: recs[4].ID, Kind: storage.Retry, Attempt: 1, After: time.Hour}
	e.mustSettle(m, failure(recs[0]), hold(recs[1]), succeed(recs[2]), retry, failure(recs[5]))
	e.control(storage.Erase, storage.Inbox, recs[5])
	var ids []string
	for _, rec := range recs {
		ids = append(ids, rec.MessageID)
	}
	scope := storage.InboxScope{Version: e.version, Group: recs[0].Group, Subscriber: recs[0].Subscriber, Topic: recs[0].Topic}
	got, err := e.store.FindFailed(e.op(), scope, ids)
	e.must(err, "find failed messages")
	slices.Sort(got)
	if !slices.Equal(got, slices.Sorted(slices.Values(ids[:2]))) {
		e.Errorf("FindFailed: %q, want %q", got, ids[:2])
	}
	scope.Subscriber = "other"
	if got, err = e.store.FindFailed(e.op(), scope, ids); err != nil || len(got) > 0 {
		e.Errorf("FindFailed for another subscription: %q, %v", got, err)
	}
}
