package testrig

import (
	"context"
	"errors"
	"log/slog"
	"slices"
	"sync"
	"testing"
	"time"

	"github.com/capbus/gocap/internal/consumer"
	"github.com/capbus/gocap/internal/diag/ratelog"
	"github.com/capbus/gocap/internal/engine"
	"github.com/capbus/gocap/processor"
	"github.com/capbus/gocap/storage"
	"github.com/capbus/gocap/storage/memstore"
	"github.com/capbus/gocap/subscribe"
	"github.com/capbus/gocap/transport"
	"github.com/capbus/gocap/transport/memqueue"
)

// MaxBacklog is the rig's Options.MaxInboxBacklog.
const MaxBacklog = 2000

// ErrStopping is the cause with which a stop cancels the handlers.
var ErrStopping = errors.New("stopping")

// Rig is a consumer and its pollers on the memory adapters, wired as in a bus.
type Rig struct {
	// Grace is how long a stop lets the handlers run. It is set before the start.
	Grace time.Duration

	Config   Config
	Store    *memstore.Store
	Queue    *memqueue.Queue
	Renewer  *engine.Renewer
	Consumer *consumer.Consumer

	t     *testing.T
	retry *processor.NeedRetry
	order *processor.Order

	mu     sync.Mutex
	failed []Failed
}

// Failed holds the arguments of a callback for a message that failed permanently.
type Failed struct {
	Record  *storage.Record
	Message *transport.Message
}

// Shared is what a rig takes from another one. For a nil field, the rig makes its own.
type Shared struct {
	Store *memstore.Store
	Queue *memqueue.Queue
}

// New makes a consumer that does not run yet. Unless change is nil, it is called with the configuration first.
func New(t *testing.T, with Shared, change func(*Config), subs ...subscribe.Subscription) *Rig {
	t.Helper()
	r := &Rig{t: t, Store: with.Store, Queue: with.Queue}
	if r.Store == nil {
		r.Store = memstore.New(memstore.Config{})
	}
	if r.Queue == nil {
		r.Queue = memqueue.New(memqueue.Config{})
	}
	r.Config.Subscriptions = subs
	r.Config.Config = consumer.Config{
		Storage: r.Store, Transport: r.Queue, Codec: transport.JSON,
		Log:     &ratelog.Logger{Log: slog.New(slog.DiscardHandler)},
		Version: "v1", DefaultGroup: "test",
		Policy:   engine.Policy{Count: 50, Interval: time.Minute, Immediate: 2, KeepFailed: 24 * time.Hour, OweCallback: true},
		Callback: r.callback,
		KeepDone: 24 * time.Hour, Receivers: 1, Concurrency: 4, BatchSize: 100,
		UnhandledAfter: time.Hour, AdoptInterval: 5 * time.Second, MaxBytes: 8 << 20,
	}
	if change != nil {
		change(&r.Config)
	}
	r.Renewer = engine.NewRenewer(r.Config.Storage, storage.Instance{Box: storage.Inbox, Version: r.Config.Version, Lease: 15 * time.Second}, r.Config.Log.Log)
	r.Config.Renewer = r.Renewer
	c, err := Build(r.Config)
	if err != nil {
		t.Fatal(err)
	}
	r.Consumer = c
	r.addPollers()
	return r
}

// Running makes a consumer that runs until the test ends.
func Running(t *testing.T, change func(*Config), subs ...subscribe.Subscription) *Rig {
	t.Helper()
	return New(t, Shared{}, change, subs...).Start()
}

func (r *Rig) callback(_ context.Context, rec *storage.Record, m *transport.Message) {
	r.mu.Lock()
	defer r.mu.Unlock()
	r.failed = append(r.failed, Failed{rec, m})
}

// Callbacks returns the callbacks made so far.
func (r *Rig) Callbacks() []Failed {
	r.mu.Lock()
	defer r.mu.Unlock()
	return slices.Clone(r.failed)
}

// Start runs the consumer until the test ends.
func (r *Rig) Start() *Rig {
	r.t.Helper()
	stop := r.StartUntil()
	r.t.Cleanup(stop)
	return r
}

// StartUntil runs the consumer until stop is called, which cancels the handlers at once and waits for them.
func (r *Rig) StartUntil() (stop func()) {
	r.t.Helper()
	if dc, ok := r.Config.Transport.(transport.Declarer); ok {
		for _, src := range r.Consumer.Sources() {
			if err := dc.Declare(r.t.Context(), src); err != nil {
				r.t.Fatal(err)
			}
		}
	}
	if err := r.Renewer.Join(r.t.Context()); err != nil {
		r.t.Fatal(err)
	}
	// The test's context ends before its clean-up, and would end all steps of the stop at once.
	root := context.WithoutCancel(r.t.Context())
	take, endTake := context.WithCancel(root)
	work, endWork := context.WithCancelCause(root)
	keep, endKeep := context.WithCancel(root)
	var loops, keeping sync.WaitGroup
	keeping.Go(func() { r.Renewer.Run(keep) })
	loops.Go(func() { r.Consumer.Run(take, take, work, keep) })
	loops.Go(func() { r.retry.Run(take) })
	loops.Go(func() { r.order.Run(take) })
	return func() {
		endTake()
		if r.Grace > 0 {
			Pause(r.Grace)
		}
		endWork(ErrStopping)
		loops.Wait()
		endKeep()
		keeping.Wait()
		if err := r.Renewer.Leave(root); err != nil {
			r.t.Error(err)
		}
	}
}

func (r *Rig) addPollers() {
	c := r.Consumer
	cfg := r.Config
	r.retry = processor.NewNeedRetry(processor.NeedRetryConfig{
		Renewer: r.Renewer, InFlight: c.InFlight(), Taker: c, Log: cfg.Log,
		PollInterval: time.Second, BatchSize: cfg.BatchSize, MaxBytes: cfg.MaxBytes, Behind: c.SetBehind,
	})
	r.order = processor.NewOrder(processor.OrderConfig{
		Renewer: r.Renewer, InFlight: c.InFlight(), Taker: keyTaker{c}, Log: cfg.Log,
		PollInterval: time.Second, BatchSize: cfg.BatchSize, MaxBytes: cfg.MaxBytes,
	})
	c.Share(consumer.Sharing{MaxBacklog: MaxBacklog, MaxOrderedBacklog: 10 * MaxBacklog, Poll: r.retry.ExpectUnowned})
	c.OnLater(r.retry.Later)
	c.OnKeys(r.order)
}

// keyTaker adapts a Consumer to processor.KeyTaker.
type keyTaker struct{ *consumer.Consumer }

func (k keyTaker) KeyRoom() (queues []processor.KeyLane) {
	for _, q := range k.Consumer.KeyRoom() {
		queues = append(queues, processor.KeyLane{Group: q.Group, Subscriber: q.Subscriber, Limit: q.Limit, Rare: !q.Ordered})
	}
	return queues
}

// Send brings a message as another bus would. It is in the inbox when Send returns.
func (r *Rig) Send(topic, id, body string) {
	r.t.Helper()
	m := &transport.Message{ID: id, Topic: topic, Body: []byte(body), Headers: map[string]string{transport.HeaderID: id, transport.HeaderTopic: topic}}
	if err := r.Queue.Send(r.t.Context(), []*transport.Message{m})[0]; err != nil {
		r.t.Fatalf("send %s: %v", id, err)
	}
}

// Inject puts a message into the queue of the group "test", whether or not anybody there subscribes to its topic.
func (r *Rig) Inject(topic, id, body string) {
	r.t.Helper()
	if err := r.Queue.InjectTo("test.v1", &transport.Message{ID: id, Topic: topic, Body: []byte(body)}); err != nil {
		r.t.Fatal(err)
	}
}

// Records returns the rows of the inbox.
func (r *Rig) Records() []*storage.Record { return r.Store.Records(storage.Inbox) }

// Record returns the only row of the inbox.
func (r *Rig) Record() *storage.Record {
	r.t.Helper()
	recs := r.Records()
	if len(recs) != 1 {
		r.t.Fatalf("%d rows in the inbox, want 1", len(recs))
	}
	return recs[0]
}
