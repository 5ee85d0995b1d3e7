package simulation

import (
	"bytes"
	"context"
	"errors"
	"log/slog"
	"maps"
	"slices"
	"strconv"
	"sync"
	"time"

	"github.com/capbus/gocap/cap"
	"github.com/capbus/gocap/cap/capshard"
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

	number                  int
	begun, started, stopped time.Duration
}

func (r *replica) healthy(ctx context.Context) bool {
	if set, ok := r.service.(*capshard.Set); ok {
		return set.Health(ctx).OK
	}
	return r.service.(*cap.Bus).Health(ctx).OK
}

// update is a message that the broker has taken.
type update struct {
	id, topic, key string
	receiver       *replica // the first that has stored it
	storedAt       time.Duration
	effects        map[string][]int // by handler, their places among all effects
	replacesIn     map[string]bool  // the handlers that have had LatestOnly when they handled it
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
		f.stop(ctx, last)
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
			key: oneOf(d, "a", "b"), effects: map[string][]int{}, replacesIn: map[string]bool{},
		}
		if f.queue.Inject(&cap.Message{ID: u.id, Topic: u.topic, Body: []byte(u.id), Headers: map[string]string{transport.HeaderKey: u.key}}) > 0 {
			f.updates = append(f.updates, u)
		}
		f.mu.Unlock()
	}
}

func (f *fleet) deploy(ctx context.Context, r rollout) {
	for i, old := range f.current[:r.instances] {
		if !r.surge {
			f.stop(ctx, old)
		}
		f.current[i] = f.start(ctx, r.program)
		time.Sleep(r.pace)
		if r.surge {
			f.stop(ctx, old)
		}
	}
	f.setWorkers(ctx, r.workers)
	time.Sleep(r.stay)
}

func (f *fleet) start(ctx context.Context, p program) *replica {
	r := &replica{program: p, number: len(f.replicas), begun: f.now(), stopped: never}
	opts := f.options(r)
	var err error
	if f.sharded {
		shards := map[string]storage.Storage{"only": opts.Storage}
		opts.Storage = f.home
		r.service, err = capshard.New(capshard.Config{
			Options: opts, Shards: shards, ShardOf: func(context.Context, *cap.Message) (string, error) { return "only", nil },
		})
	} else {
		r.service, err = cap.New(opts)
	}
	if err != nil {
		panic(err)
	}
	f.expectNoError("start", r.Start(ctx))
	f.tracef("replica %d has started with %v", r.number, p)
	f.mu.Lock()
	defer f.mu.Unlock()
	r.started = f.now()
	f.replicas = append(f.replicas, r)
	return r
}

func (f *fleet) stop(ctx context.Context, r *replica) {
	if r == nil {
		return
	}
	f.expectNoError("stop", r.Stop(ctx))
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
	opts := cap.Options{
		Storage: faultstore.Wrap(f.store, faultstore.Hooks{Accept: accept}), Transport: f.queue, Registry: &subscribe.Registry{},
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
	switch {
	case decl.inOrder && f.sequential:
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
	return subscribe.To(pattern, func(_ context.Context, number int) error {
		if decl.faulty {
			return errors.New("the release has a bug")
		}
		f.tracef("replica %d handles message %d for %s", r.number, number, pattern)
		f.mu.Lock()
		defer f.mu.Unlock()
		f.effects++
		f.lastEffect = f.now()
		u := f.updates[number]
		u.effects[pattern] = append(u.effects[pattern], f.effects)
		u.replacesIn[pattern] = decl.latestOnly
		return nil
	}, opts...)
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
