package layouts

import (
	"context"
	"errors"
	"fmt"
	"log/slog"
	"slices"
	"strconv"
	"strings"
	"sync/atomic"
	"time"

	"github.com/capbus/gocap/bench/internal/cli"
	"github.com/capbus/gocap/cap"
	"github.com/capbus/gocap/storage"
	"github.com/capbus/gocap/storage/memstore"
	"github.com/capbus/gocap/storage/postgres"
	"github.com/capbus/gocap/subscribe"
)

const (
	topics    = 5
	bodyBytes = 256
	// warmUp messages reach every group and partition before the clock starts.
	warmUp   = 500
	runLimit = 5 * time.Minute
	// connections keeps the five services within PostgreSQL's default limit.
	connections = 10

	// With the inbox in memory, only the transport's work is left to compare.
	inPostgres, inMemory = "postgres", "memory"
)

type workload struct {
	broker   broker
	inbox    string
	messages int
}

// trial is one run, in a namespace of its own.
type trial struct {
	workload

	name, shared string
	handled      atomic.Int64
	cleanups     []func(context.Context) error
}

// measure returns messages a second.
func (w workload) measure(ctx context.Context, shared string) (rate float64, err error) {
	ctx, cancel := context.WithTimeout(ctx, runLimit)
	defer cancel()
	t := &trial{workload: w, name: "layouts" + cap.NewID()[24:], shared: shared}
	t.later(func(ctx context.Context) error { return w.broker.remove(ctx, t.name) })
	defer func() {
		for _, cleanup := range slices.Backward(t.cleanups) {
			err = errors.Join(err, cleanup(context.WithoutCancel(ctx)))
		}
	}()
	for i := range topics {
		if err := t.startGroup(ctx, i); err != nil {
			return 0, err
		}
	}
	if _, err := t.deliver(ctx, warmUp); err != nil {
		return 0, err
	}
	took, err := t.deliver(ctx, w.messages)
	return float64(w.messages) / took.Seconds(), err
}

func (t *trial) later(cleanup func(context.Context) error) { t.cleanups = append(t.cleanups, cleanup) }

func topicOf(i int) string { return "topic" + strconv.Itoa(i%topics) }

func (t *trial) newBus(store storage.Storage, group string, subs ...subscribe.Subscription) (*cap.Bus, error) {
	tr := t.broker.open(t.name+".", t.shared)
	t.later(func(context.Context) error { return tr.Close() })
	bus, err := cap.New(cap.Options{
		Storage: store, Transport: tr, DefaultGroupName: group, Registry: &subscribe.Registry{}, Subscriptions: subs, Logger: slog.New(slog.DiscardHandler),
	})
	if err == nil {
		t.later(bus.Stop)
	}
	return bus, err
}

// startGroup starts a service with its own inbox and connections.
func (t *trial) startGroup(ctx context.Context, i int) error {
	group := "group" + strconv.Itoa(i)
	store, err := t.openInbox(group)
	if err != nil {
		return err
	}
	bus, err := t.newBus(store, group, subscribe.To(topicOf(i), func(context.Context, string) error {
		t.handled.Add(1)
		return nil
	}))
	if err != nil {
		return err
	}
	return bus.Start(ctx)
}

func (t *trial) openInbox(group string) (storage.Storage, error) {
	if t.inbox == inMemory {
		return memstore.New(memstore.Config{}), nil
	}
	schema := t.name + group
	store, err := postgres.Open(cli.Postgres(), postgres.Config{Schema: schema, MaxConns: connections})
	if err != nil {
		return nil, err
	}
	t.later(func(context.Context) error {
		return errors.Join(store.DB().Exec("DROP SCHEMA IF EXISTS "+schema+" CASCADE").Error, store.Close())
	})
	return store, store.DB().Exec("CREATE SCHEMA " + schema).Error
}

// deliver fills an outbox with messages that each have their own key, and times their way to the handlers.
func (t *trial) deliver(ctx context.Context, n int) (time.Duration, error) {
	publisher, err := t.newBus(memstore.New(memstore.Config{}), "publisher")
	if err != nil {
		return 0, err
	}
	body := strings.Repeat("x", bodyBytes)
	for i := range n {
		if err := publisher.Publish(ctx, cap.NoTx, topicOf(i), body, cap.WithKey(cap.NewID())); err != nil {
			return 0, err
		}
	}
	t.handled.Store(0)
	began := time.Now()
	if err := publisher.Start(ctx); err != nil {
		return 0, err
	}
	for t.handled.Load() < int64(n) {
		if ctx.Err() != nil {
			return 0, fmt.Errorf("%d of %d messages are handled: %w", t.handled.Load(), n, ctx.Err())
		}
		time.Sleep(5 * time.Millisecond)
	}
	return time.Since(began), nil
}
