package simulation

import (
	"bytes"
	"context"
	"errors"
	"fmt"
	"log/slog"
	"maps"
	"slices"
	"strconv"
	"strings"
	"sync"
	"sync/atomic"
	"time"

	"github.com/capbus/gocap/cap"
	"github.com/capbus/gocap/cap/capshard"
	"github.com/capbus/gocap/internal/message/wire"
	"github.com/capbus/gocap/internal/testkit/faultstore"
	"github.com/capbus/gocap/storage"
	"github.com/capbus/gocap/storage/memstore"
	"github.com/capbus/gocap/subscribe"
	"github.com/capbus/gocap/transport"
	"github.com/capbus/gocap/transport/memqueue"
)

const (
	planUnhandledAfter = 25 * time.Minute // longer than any plan
	planStallTimeout   = 2 * time.Minute
)

// fleet is one run of a plan.
type fleet struct {
	*plan
	*report

	store, home *memstore.Store
	queue       *memqueue.Queue
	current     [planInstances]*replica

	// mu guards the fields below, and all that they refer to.
	mu         sync.Mutex
	replicas   []*replica
	updates    []*update
	effects    int
	lastEffect time.Duration
}

// service is a bus or a set of shards.
type service interface {
	Start(ctx context.Context) error
	Stop(ctx context.Context) error
}

// replica is one life of an instance.
type replica struct {
	service
	program

	number           int
	started, stopped time.Duration
	killed           atomic.Bool
}

func (r *replica) healthy(ctx context.Context) bool {
	if set, ok := r.service.(*capshard.Set); ok {
		return set.Health(ctx).OK
	}
	return r.service.(*cap.Bus).Health(ctx).OK
}

// update is a message that the broker has taken.
type update struct {
	id, topic, key   string
	receiver         *replica // the first that has stored it
	sentAt, storedAt time.Duration
	effects          map[string][]int // by handler, their places among all effects
	replacesIn       map[string]bool  // the handlers that have had LatestOnly when they handled it
}

// simulatePlan runs a plan in the caller's synctest bubble.
func simulatePlan(ctx context.Context, p *plan, r *report) {
	r.epoch = time.Now()
	f := &fleet{
		plan: p, report: r, store: memstore.New(memstore.Config{}), home: memstore.New(memstore.Config{}),
		queue: memqueue.New(memqueue.Config{Linger: 24 * time.Hour}),
	}
	traffic, endTraffic := context.WithCancel(ctx)
	var publisher sync.WaitGroup
	publisher.Go(func() { f.publish(traffic) })
	for _, next := range p.rollouts {
		f.deploy(ctx, next)
	}
	endTraffic()
	publisher.Wait()
	f.checkNothingHasEnded()
	f.awaitEffects(ctx)
	for _, last := range f.current {
		f.stop(ctx, last, rollout{})
	}
	f.checkEffects()
	f.checkOrder()
}

func (f *fleet) publish(ctx context.Context) {
	d := newDice(^f.seed)
	for sleep(ctx, d.upTo(4*time.Second)) == nil {
		f.mu.Lock()
		u := &update{
			id: strconv.Itoa(len(f.updates)), topic: oneOf(d, "product.created", "product.changed", "product.deleted", "stock.low"),
			key: oneOf(d, "a", "b"), sentAt: f.now(), effects: map[string][]int{}, replacesIn: map[string]bool{},
		}
		headers := map[string]string{transport.HeaderKey: u.key, wire.HeaderPublisher: "shop"}
		if f.queue.Inject(&cap.Message{ID: u.id, Topic: u.topic, Body: []byte(u.id), Headers: headers}) > 0 {
			f.updates = append(f.updates, u)
		}
		f.mu.Unlock()
	}
}

func (f *fleet) deploy(ctx context.Context, r rollout) {
	f.tryRename(ctx, r.renames)
	for i, old := range f.current[:r.instances] {
		if !r.surge {
			f.stop(ctx, old, r)
		}
		f.current[i] = f.start(ctx, r.program)
		time.Sleep(r.pace)
		if r.surge {
			f.stop(ctx, old, r)
		}
	}
	f.setWorkers(ctx, r.workers)
	time.Sleep(r.stay)
}

// tryRename verifies that a running handler cannot start under a new name. Within an order, its name is no identity.
func (f *fleet) tryRename(ctx context.Context, pattern string) {
	if f.current[0] == nil || !f.current[0].has(pattern) || f.wasInOrder(pattern) {
		return
	}
	renamed := maps.Clone(f.current[0].program)
	decl := renamed[pattern]
	decl.name = "renamed"
	renamed[pattern] = decl
	r := f.newReplica(renamed)
	if err := r.Start(ctx); err == nil || !strings.Contains(err.Error(), "subscribe.Name") {
		f.violate(repeatedEffect, "a release that renames %s starts with %v", pattern, err)
		f.expectNoError("stop", r.Stop(ctx))
	}
}

func (f *fleet) newReplica(p program) *replica {
	r := &replica{program: p, number: len(f.replicas), stopped: never}
	opts := f.options(r)
	var err error
	if f.sharded {
		shards := map[string]storage.Storage{"only": opts.Storage}
		opts.Storage = faultstore.Wrap(f.home, faultstore.Hooks{Before: r.failIfKilled})
		r.service, err = capshard.New(capshard.Config{
			Options: opts, Shards: shards, ShardOf: func(context.Context, *cap.Message) (string, error) { return "only", nil },
		})
	} else {
		r.service, err = cap.New(opts)
	}
	if err != nil {
		panic(err)
	}
	return r
}

func (r *replica) failIfKilled(context.Context, faultstore.Call) error {
	if r.killed.Load() {
		return errKilled
	}
	return nil
}

func (f *fleet) start(ctx context.Context, p program) *replica {
	r := f.newReplica(p)
	f.expectNoError("start", r.Start(ctx))
	f.tracef("replica %d has started with %v", r.number, p)
	f.mu.Lock()
	defer f.mu.Unlock()
	r.started = f.now()
	f.replicas = append(f.replicas, r)
	return r
}

func (f *fleet) stop(ctx context.Context, r *replica, by rollout) {
	if r == nil {
		return
	}
	if by.kills {
		r.killed.Store(true)
		ctx, cancel := context.WithTimeout(ctx, time.Second)
		defer cancel()
		_ = r.Stop(ctx) // it cannot reach its database
	} else {
		f.expectNoError("stop", r.Stop(ctx))
	}
	f.tracef("replica %d has ended", r.number)
	f.mu.Lock()
	defer f.mu.Unlock()
	r.stopped = f.now()
}

func (f *fleet) options(r *replica) cap.Options {
	accept := func(ctx context.Context, m faultstore.Member, recs []*storage.Record) ([]*storage.Record, error) {
		fresh, err := m.Accept(ctx, recs...)
		f.recordStored(r, fresh)
		return fresh, err
	}
	calls := map[string]*atomic.Int64{"Relabel": {}, "KeyHeads": {}}
	inject := func(ctx context.Context, c faultstore.Call) error {
		if n := calls[c.Method]; n != nil && f.failsEvery > 0 && n.Add(1)%f.failsEvery == 1 {
			return errStatement
		}
		return r.failIfKilled(ctx, c)
	}
	opts := cap.Options{
		Storage: faultstore.Wrap(f.store, faultstore.Hooks{Before: inject, Accept: accept}), Transport: f.queue, Registry: &subscribe.Registry{},
		Logger:           slog.New(slog.NewTextHandler(timelineWriter{f.report}, nil)).With(slog.Int("replica", r.number)),
		DefaultGroupName: defaultGroup, Concurrency: f.workers, FailedRetryCount: 1000, FailedRetryInterval: 15 * time.Second,
		UnhandledAfter: planUnhandledAfter, StallTimeout: planStallTimeout,
	}
	for _, pattern := range slices.Sorted(maps.Keys(r.program)) {
		opts.Subscriptions = append(opts.Subscriptions, f.subscription(r, pattern))
	}
	return opts
}

func (f *fleet) subscription(r *replica, pattern string) subscribe.Subscription {
	decl := r.program[pattern]
	var opts []subscribe.Option
	if decl.name != "" {
		opts = append(opts, subscribe.Name(decl.name))
	}
	for i, other := range planPatterns() {
		if other != pattern {
			opts = append(opts, subscribe.Unrelated(other), subscribe.Unrelated(fmt.Sprint("name-", i)))
		}
	}
	switch {
	case decl.inOrder && f.sequential != decl.switched:
		opts = append(opts, subscribe.Sequential(planOrder))
	case decl.inOrder:
		opts = append(opts, subscribe.OrderedWith(planOrder))
	case decl.ordered:
		opts = append(opts, subscribe.Ordered())
	case decl.unordered:
		opts = append(opts, subscribe.Unordered())
	}
	if decl.latestOnly {
		opts = append(opts, subscribe.LatestOnly())
	}
	return subscribe.To(pattern, func(ctx context.Context, number int) error {
		if decl.faulty {
			return errors.New("the release has a bug")
		}
		tx, err := storage.TxFromContext(ctx)
		if err != nil {
			return err
		}
		notifier, _ := storage.As[storage.EndNotifier](tx)
		notifier.OnEnd(func(committed bool) {
			if committed {
				f.recordEffect(r, pattern, number)
			}
		})
		return nil
	}, opts...)
}

func (f *fleet) recordEffect(r *replica, pattern string, number int) {
	f.tracef("replica %d handles message %d for %s", r.number, number, pattern)
	f.mu.Lock()
	defer f.mu.Unlock()
	f.effects++
	f.lastEffect = f.now()
	u := f.updates[number]
	u.effects[pattern] = append(u.effects[pattern], f.effects)
	u.replacesIn[pattern] = r.program[pattern].latestOnly
}

func (f *fleet) recordStored(r *replica, recs []*storage.Record) {
	f.mu.Lock()
	defer f.mu.Unlock()
	for _, rec := range recs {
		f.tracef("replica %d stores message %s of %s for %q", r.number, rec.MessageID, rec.Topic, rec.Subscriber)
		number, err := strconv.Atoi(rec.MessageID)
		f.expectNoError("read an id", err)
		if u := f.updates[number]; u.receiver == nil {
			u.receiver = r
			u.storedAt = f.now()
		}
	}
}

// timelineWriter adds log lines to the timeline, without their time.
type timelineWriter struct{ *report }

func (w timelineWriter) Write(line []byte) (int, error) {
	_, text, _ := bytes.Cut(bytes.TrimSpace(line), []byte(" "))
	w.tracef("%.300s", text)
	return len(line), nil
}
