package engine_test

import (
	"context"
	"fmt"
	"sync"
	"testing"
	"testing/synctest"
	"time"

	"github.com/capbus/gocap/internal/engine"
	"github.com/capbus/gocap/internal/message/ids"
	"github.com/capbus/gocap/storage"
)

// fixture is an executor on a store of its own, and what it has done.
type fixture struct {
	*engine.Executor

	t       *testing.T
	s       *spy
	renewer *engine.Renewer
	log     *lines

	mark func(*storage.Record) // changes a row that is admitted; nil: as it is

	endWork, endLast context.CancelFunc
	done             chan struct{}

	mu      sync.Mutex
	queued  []*engine.Row // for begin
	started []*engine.Row
	freed   int
	later   []time.Duration
	called  []*storage.Record // callbacks
}

// open makes an fixture and runs it; adjust changes its configuration. It must
// be called in a bubble.
func open(t *testing.T, adjust func(*engine.Config)) *fixture {
	t.Helper()
	o := &fixture{t: t, s: newSpy(), log: &lines{}, done: make(chan struct{})}
	o.renewer = keep(t, o.s)
	cfg := engine.Config{
		Log:   quietLog(o.log),
		Start: func(r *engine.Row) { o.note(func() { o.queued = append(o.queued, r) }) },
		Freed: func(rs []*engine.Row) { o.note(func() { o.freed += len(rs) }) },
		Later: func(d time.Duration, _ bool) { o.note(func() { o.later = append(o.later, d) }) },
		Callback: func(_ context.Context, r *engine.Row) {
			o.note(func() { o.called = append(o.called, r.Record) })
		},
		Policy: engine.Policy{Count: 3, Interval: time.Minute, KeepFailed: time.Hour, OweCallback: true},
		Batch:  100, Suspects: 4,
	}
	if adjust != nil {
		adjust(&cfg)
	}
	o.Executor = engine.NewExecutor(cfg)
	var work, last context.Context
	work, o.endWork = context.WithCancel(t.Context())
	last, o.endLast = context.WithCancel(context.WithoutCancel(t.Context()))
	go func() {
		defer close(o.done)
		o.Run(work, last)
	}()
	t.Cleanup(func() {
		o.endWork()
		o.endLast()
		<-o.done
	})
	return o
}

func (o *fixture) note(f func()) {
	o.mu.Lock()
	defer o.mu.Unlock()
	f()
}

// shut ends the work as an engine does, and waits for it.
func (o *fixture) shut() {
	o.Drain()
	o.Close()
	<-o.done
}

// insert commits rows with the given owner ID.
func (o *fixture) insert(n int, owner int64, delay time.Duration) []storage.ID {
	o.t.Helper()
	recs, list := make([]*storage.Record, n), make([]storage.ID, n)
	for i := range recs {
		list[i] = ids.New()
		recs[i] = &storage.Record{ID: list[i], Version: "v1", Topic: fmt.Sprint("topic", i%3), Owner: owner, Body: []byte("{}"), Delay: delay}
	}
	tx, err := o.s.mem.Begin(o.t.Context())
	if err == nil {
		err = tx.Append(o.t.Context(), recs...)
	}
	if err == nil {
		err = tx.Commit()
	}
	if err != nil {
		o.t.Fatal(err)
	}
	return list
}

// admit lets the executor start all that is due, or has no live owner.
func (o *fixture) admit() {
	o.t.Helper()
	t, err := o.renewer.Wait(o.t.Context())
	if err != nil {
		o.t.Fatal(err)
	}
	poll := o.InFlight.Begin()
	defer poll.End()
	q := storage.Query{Lanes: []storage.Lane{{Limit: 10000}}}
	if _, err := t.TakeOver(o.t.Context(), q); err != nil {
		o.t.Fatal(err)
	}
	recs, _, err := t.Due(o.t.Context(), q)
	if err != nil {
		o.t.Fatal(err)
	}
	var taken []*storage.Record
	for _, rec := range recs {
		if poll.Take(rec.ID) {
			if o.mark != nil {
				o.mark(rec)
			}
			taken = append(taken, rec)
		}
	}
	o.Admit(t, false, taken...)
	o.begin()
}

// begin begins the attempts of the queued rows, as a worker does.
func (o *fixture) begin() {
	synctest.Wait()
	var queued []*engine.Row
	o.note(func() { queued, o.queued = o.queued, nil })
	for _, r := range queued {
		if len(o.Begin(o.t.Context(), r)) > 0 {
			o.Release(r)
		} else {
			o.note(func() { o.started = append(o.started, r) })
		}
	}
}

// orphans inserts rows that were tried by deaths processes, which died of it
// (of the first death nothing is known but that its owner died).
func (o *fixture) orphans(n, deaths int) []storage.ID {
	o.t.Helper()
	var list []storage.ID
	for death := range deaths {
		m, err := o.s.mem.Join(o.t.Context(), storage.Instance{Box: storage.Outbox, Version: "v1", Lease: time.Second})
		if err != nil {
			o.t.Fatal(err)
		}
		if death == 0 {
			list = o.insert(n, m.Number(), 0)
		} else {
			recs, err := m.TakeOver(o.t.Context(), storage.Query{IDs: list})
			if err == nil {
				recs, err = m.Claim(o.t.Context(), recs...)
			}
			if err != nil || len(recs) != n {
				o.t.Fatalf("death %d: %d rows claimed, %v", death, len(recs), err)
			}
		}
		time.Sleep(2 * time.Second)
	}
	return list
}

// lose ends the lease in the storage, and waits until the renewer has noticed.
func (o *fixture) lose() {
	o.t.Helper()
	old := o.renewer.Current()
	if err := o.s.direct(old).Leave(o.t.Context()); err != nil {
		o.t.Fatal(err)
	}
	<-old.Context().Done()
}

// take returns what was started since the last call.
func (o *fixture) take() []*engine.Row {
	o.begin()
	o.mu.Lock()
	defer o.mu.Unlock()
	rs := o.started
	o.started = nil
	return rs
}

// rows are the rows of the table.
func (o *fixture) table() map[storage.ID]*storage.Record {
	m := map[storage.ID]*storage.Record{}
	for _, rec := range o.s.mem.Records(storage.Outbox) {
		m[rec.ID] = rec
	}
	return m
}

// open reports whether something is to be done on a row.
func isDue(rec *storage.Record) bool { return !rec.Position.DueAt.IsZero() }

func (o *fixture) succeed(rs ...*engine.Row) {
	for _, r := range rs {
		o.Record(r, storage.Outcome{ID: r.ID, Kind: storage.Succeed, After: time.Hour})
	}
}

func (o *fixture) wantInFlight(n int) {
	o.t.Helper()
	synctest.Wait()
	if got := o.InFlight.Len(); got != n {
		o.t.Errorf("%d rows in flight, want %d", got, n)
	}
}
