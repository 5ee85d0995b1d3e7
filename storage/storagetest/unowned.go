package storagetest

import (
	"sync"
	"time"

	"github.com/capbus/gocap/storage"
)

func unownedCases() []testCase {
	const rule = "With Query.Unowned, TakeOver takes the due rows of the outbox that have no owner and no key."
	return []testCase{
		{"unowned/due", rule, unownedDue},
		{"unowned/limits", rule + " It keeps to Limit and MaxBytes.", unownedLimits},
		{"unowned/by-the-ended", "A member that has ended takes nothing, also with Query.Unowned.", unownedByEnded},
		{"unowned/shared", rule + " No row is taken twice.", unownedShared},
	}
}

func firstUnowned(limit int) storage.Query {
	return storage.Query{Lanes: []storage.Lane{{Limit: limit}}, Unowned: true}
}

func unownedDue(e *env) {
	worker := e.join(storage.Outbox)
	e.wantRows("taken from an empty table", e.takeOver(worker, firstUnowned(10)))
	e.other().published(nil)
	delayed := e.message(nil)
	delayed.Delay = time.Hour
	keyed := e.message(nil)
	keyed.Key = "k"
	e.publish(delayed, keyed, e.message(e.join(storage.Outbox)))
	for _, locked := range []bool{false, true} {
		job := e.published(nil)
		q := firstUnowned(10)
		q.Locked = locked
		got := e.takeOver(worker, q)
		e.wantRows("taken", got, job)
		for _, rec := range got {
			e.checkContent(rec, job)
			e.wantTakeovers("as returned", rec, worker, 0)
			e.wantTakeovers("as stored", e.mustRow(worker, job), worker, 0)
		}
	}
}

func unownedLimits(e *env) {
	worker := e.join(storage.Outbox)
	jobs := e.messages(7, nil)
	for _, job := range jobs {
		e.publish(job)
	}
	e.wantRows("within Limit", e.takeOver(worker, firstUnowned(2)), jobs[:2]...)
	q := firstUnowned(10)
	q.MaxBytes = 2 * (len(jobs[0].Headers) + len(jobs[0].Body))
	e.wantRows("up to the row that exceeds MaxBytes", e.takeOver(worker, q), jobs[2:5]...)
	e.wantRows("the rest", e.takeOver(worker, firstUnowned(10)), jobs[5:]...)
}

func unownedByEnded(e *env) {
	left := e.join(storage.Outbox)
	dead := e.mortal(storage.Outbox)
	worker := e.join(storage.Outbox)
	e.leave(left)
	e.inherit(worker, e.published(dead))
	job := e.published(nil)
	for _, m := range []storage.Member{left, dead} {
		got, err := m.TakeOver(e.op(), firstUnowned(10))
		if err != nil {
			wantLost(e, "take over by a member that has ended", err)
		}
		e.wantRows("taken by a member that has ended", got)
	}
	e.wantRows("taken by the live member", e.takeOver(worker, firstUnowned(10)), job)
}

func unownedShared(e *env) {
	const jobs, workers = 100, 4
	e.publish(e.messages(jobs, nil)...)
	members := make([]storage.Member, workers)
	for i := range members {
		members[i] = e.join(storage.Outbox)
	}
	var mu sync.Mutex
	taken := map[storage.ID]bool{}
	record := func(got []*storage.Record) (all bool) {
		mu.Lock()
		defer mu.Unlock()
		for _, rec := range got {
			if taken[rec.ID] {
				e.Errorf("row %v was taken twice", rec.ID)
			}
			taken[rec.ID] = true
		}
		return len(taken) == jobs
	}
	ctx := e.op()
	together(workers, func(i int) {
		for all := false; !all; {
			var got []*storage.Record
			err := patiently(func() (err error) {
				got, err = members[i].TakeOver(ctx, firstUnowned(7))
				return err
			})
			if err != nil {
				e.Errorf("take over: %v", err)
				return
			}
			all = record(got)
		}
	})
}
