package testrig

import (
	"context"
	"errors"
	"log/slog"
	"slices"
	"testing"
	"time"

	"github.com/capbus/gocap/cap"
	"github.com/capbus/gocap/operator"
	"github.com/capbus/gocap/storage"
	"github.com/capbus/gocap/storage/memstore"
	"github.com/capbus/gocap/subscribe"
	"github.com/capbus/gocap/transport/memqueue"
)

// NewStore returns an empty storage in memory.
func NewStore() *memstore.Store { return memstore.New(memstore.Config{}) }

// NewQueue returns an empty transport in memory.
func NewQueue() *memqueue.Queue { return memqueue.New(memqueue.Config{}) }

// Rig is a bus on the memory adapters.
type Rig struct {
	*cap.Bus

	Store *memstore.Store
	Queue *memqueue.Queue
}

// New makes a bus that does not run yet. What opts leave out is of its own;
// nothing goes through the default registry or bus.
func New(t *testing.T, opts cap.Options, subs ...subscribe.Subscription) *Rig {
	t.Helper()
	r := &Rig{Store: memstore.New(memstore.Config{}), Queue: memqueue.New(memqueue.Config{})}
	r.Queue.Record(10000)
	return r.Again(t, opts, subs...)
}

// Again makes another bus on the same storage and transport.
func (r *Rig) Again(t *testing.T, opts cap.Options, subs ...subscribe.Subscription) *Rig {
	t.Helper()
	if opts.Storage == nil {
		opts.Storage = r.Store
	}
	if opts.Transport == nil {
		opts.Transport = r.Queue
	}
	if opts.Registry == nil {
		opts.Registry = &subscribe.Registry{}
	}
	if opts.Logger == nil {
		opts.Logger = slog.New(slog.DiscardHandler)
	}
	if opts.DefaultGroupName == "" {
		opts.DefaultGroupName = "test"
	}
	opts.Subscriptions = append(slices.Clone(opts.Subscriptions), subs...)
	bus, err := cap.New(opts)
	if err != nil {
		t.Fatal(err)
	}
	return &Rig{Bus: bus, Store: r.Store, Queue: r.Queue}
}

// Started starts the bus; it stops, cleanly, at the end of the test.
func (r *Rig) Started(t *testing.T) *Rig {
	t.Helper()
	if err := r.Start(t.Context()); err != nil {
		t.Fatal(err)
	}
	t.Cleanup(func() {
		if err := r.Stop(context.WithoutCancel(t.Context())); err != nil {
			t.Errorf("Stop: %v", err)
		}
	})
	return r
}

// Running makes a bus and starts it.
func Running(t *testing.T, opts cap.Options, subs ...subscribe.Subscription) *Rig {
	t.Helper()
	return New(t, opts, subs...).Started(t)
}

// BeginTx starts a transaction of the storage.
func (r *Rig) BeginTx(ctx context.Context, t *testing.T) storage.Tx {
	t.Helper()
	tx, err := r.Store.Begin(ctx)
	if err != nil {
		t.Fatal(err)
	}
	return tx
}

// Sent returns the bodies of what reached the queue, sorted.
func (r *Rig) Sent() []string {
	var bodies []string
	for _, m := range r.Queue.Sent() {
		bodies = append(bodies, string(m.Body))
	}
	slices.Sort(bodies)
	return bodies
}

// Row returns the only record of a box.
func (r *Rig) Row(t *testing.T, box storage.Box) *storage.Record {
	t.Helper()
	recs := r.Store.Records(box)
	if len(recs) != 1 {
		t.Fatalf("%d rows %s, want 1", len(recs), box)
	}
	return recs[0]
}

// MustOperator returns the operator of the bus.
func (r *Rig) MustOperator(t *testing.T) *operator.Operator {
	t.Helper()
	o, err := r.Operator()
	if err != nil {
		t.Fatal(err)
	}
	return o
}

// AddUnmatched stores a message of topic t as an instance without its subscription would.
func (r *Rig) AddUnmatched(t *testing.T, headers, body string) {
	t.Helper()
	m, err := r.Store.Join(t.Context(), storage.Instance{Box: storage.Inbox, Version: "v1", Lease: time.Minute})
	MustDo(t, err)
	_, err = m.Accept(t.Context(), &storage.Record{ID: storage.ID{1}, Version: "v1", Group: "test", Topic: "t", MessageID: "1", Headers: []byte(headers), Body: []byte(body)})
	MustDo(t, errors.Join(err, m.Leave(t.Context())))
}

// Working is a started bus whose only handler is at work on a message.
func Working(t *testing.T, opts cap.Options, handler func(context.Context, string) error) *Rig {
	t.Helper()
	started := make(chan struct{})
	first := true
	r := New(t, opts, subscribe.To("t", func(ctx context.Context, s string) error {
		if first {
			first = false
			close(started)
		}
		return handler(ctx, s)
	}, subscribe.Concurrency(1)))
	if err := r.Start(t.Context()); err != nil {
		t.Fatal(err)
	}
	if err := r.Publish(t.Context(), cap.NoTx, "t", "m"); err != nil {
		t.Fatal(err)
	}
	<-started
	return r
}
