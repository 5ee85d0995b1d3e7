package consumer

import (
	"cmp"
	"context"
	"sync"
	"sync/atomic"
	"time"

	"github.com/capbus/gocap/internal/consumer/attempt"
	"github.com/capbus/gocap/internal/consumer/identity"
	"github.com/capbus/gocap/internal/diag/advice"
	"github.com/capbus/gocap/internal/diag/ratelog"
	"github.com/capbus/gocap/internal/engine"
	"github.com/capbus/gocap/internal/message/payload"
	"github.com/capbus/gocap/storage"
	"github.com/capbus/gocap/transport"
)

// Config configures a Consumer. Most fields come from gocap.Options, in cap/engines.go.
type Config struct {
	Advice        *advice.Notes
	Storage       storage.Storage
	Transport     transport.Transport
	Renewer       *engine.Renewer
	OtherVersions []*engine.Renewer
	Log           *ratelog.Logger
	Routes        []Route
	Trace         *Trace

	Version, DefaultGroup, GroupPrefix, TopicPrefix string

	// Package subscribe applies these to the Routes.
	Codec            transport.Codec
	Timeout          time.Duration
	MaxHeaders       int
	ValidateMessages bool

	Policy         engine.Policy
	Callback       func(ctx context.Context, rec *storage.Record, m *transport.Message)
	Context        func(context.Context) context.Context
	Reply          func(ctx context.Context, out attempt.Outgoing) error
	AllowedReplies []string
	MapForeign     func(m *transport.Message) (transport.Identity, error)
	MaxBodySize    int

	Receivers, Concurrency, BatchSize, MaxBytes, MaxInFlightBytes int
	KeepDone, UnhandledAfter, AdoptInterval, Probation, TxHold    time.Duration
	RetryUndecodableFor                                           time.Duration
	Locked                                                        bool

	TenantHeader  string        // as in Options
	Compact       bool          // Options.KeepOnlyIDsFor is set
	SpareWorkers  bool          // Options.Concurrency is not set
	PollInterval  time.Duration // as in Options
	ForeignTopics []string      // as in Options
	// DefaultRetries is true if Options has no retry setting of its own.
	DefaultRetries bool
	// KeepWhole is the KeepDone of an instance without Compact.
	KeepWhole time.Duration
	// Served returns the subscriptions of the running instances that handle rows of a version.
	Served func(ctx context.Context, version string) ([]storage.Lane, error)
	// Decrypter decrypts bodies for handlers.
	Decrypter *payload.Decrypter
	// Now returns the time by which messages expire.
	Now func() time.Time
	// CleanStops returns the recent clean stops of instances.
	CleanStops func(ctx context.Context) ([]CleanStop, error)
}

// Settings exists only as the type of a field in the deprecated subscribe.ConsumerConfig. New fields belong in Config.
type Settings struct {
	TenantHeader                          string
	Compact, SpareWorkers, DefaultRetries bool
	PollInterval, KeepWhole               time.Duration
	ForeignTopics                         []string
	Served                                func(ctx context.Context, version string) ([]storage.Lane, error)
	Decrypter                             *payload.Decrypter
	Now                                   func() time.Time
	CleanStops                            func(ctx context.Context) ([]CleanStop, error)
}

// Route is a validated subscription.
type Route = attempt.Route

// Consumer receives the messages of its groups into the inbox and runs their
// handlers.
type Consumer struct {
	cfg            Config
	store          features
	executor       *engine.Executor
	groups         []*group
	queues         map[queueKey]*route
	batchQueues    []*engine.Queue[*route] // those that gather batches
	attempts       attempt.Config
	unservedQueues unservedQueues
	poison         *poisonGuard
	crowding       crowding
	importedNotes  atomic.Int64 // see identity.Resolver
	expired        atomic.Int64 // see TakeExpired
	arrived        arrivalMeter
	freed          chan struct{}
	later          func(in time.Duration, passed bool)
	parked         func() // may be nil
	keys           Keys
	sharing        *Sharing // nil if rows stay with their receiver
	maxBytes       int64    // in flight per group
	// keyFree is signalled when a row with a key is no longer in flight.
	keyFree      chan struct{}
	reassigners  []*reassigner
	handlersDone chan struct{}

	pollerWaits, keyPollerWaits atomic.Bool              // see capacityFreed
	successors                  atomic.Pointer[[]string] // see SetSuccessors
	noTenants                   atomic.Pointer[error]    // why the storage cannot poll by tenant yet
}

type queueKey struct{ group, subscriber string }

// New returns a Consumer that is idle until Run.
func New(cfg Config) *Consumer {
	cfg.Decrypter = cmp.Or(cfg.Decrypter, &payload.Decrypter{})
	cfg.addFailureHandlers()
	c := &Consumer{
		cfg: cfg, store: featuresOf(cfg.Storage), queues: map[queueKey]*route{},
		maxBytes: int64(cmp.Or(cfg.MaxInFlightBytes, engine.MaxInFlightBytes)),
		freed:    make(chan struct{}, 1), keyFree: make(chan struct{}, 1), later: func(time.Duration, bool) {},
	}
	for _, r := range cfg.Routes {
		g := c.group(r.Group)
		if g == nil {
			g = newGroup(c, r.Group, r.Queue)
			c.groups = append(c.groups, g)
		}
		rt := g.addRoute(r)
		if c.queues[queueKey{r.Group, r.Name}] = rt; r.Batching.Size > 0 {
			c.batchQueues = append(c.batchQueues, rt.pool.queue)
		}
	}
	for _, g := range c.groups {
		g.sizePools()
		g.boundDirect()
		g.allowBrokerBacklog()
	}
	dc := engine.Config{
		Log: cfg.Log, Policy: cfg.Policy, Batch: cfg.BatchSize, Suspects: max(1, cfg.Concurrency), Probation: cfg.Probation,
		Gather: min(cfg.BatchSize, minWindow) / 2, Holds: c.holds, Tenant: c.restrictedTenant,
		Batching: func(rec *storage.Record) engine.Batching { return c.routeOf(rec).Batching },
		Workers:  func(rec *storage.Record) int { return c.routeOf(rec).workers() },
		Limited:  func(rec *storage.Record) bool { return c.routeOf(rec).Limited() || c.routeOf(rec).hasRules() },
		Settled:  cfg.Trace.settled(cfg.Log), Start: c.start, Freed: c.onFreed, Later: func(in time.Duration, passed bool) { c.later(in, passed) },
	}
	if cfg.Callback != nil {
		dc.Callback = func(ctx context.Context, r *engine.Row) { cfg.Callback(ctx, r.Record, identity.Message(r.Record)) }
	}
	c.executor = engine.NewExecutor(dc)
	c.attempts = c.attemptConfig()
	cfg.Renewer.Pulse().Busy = c.busy
	c.poison = newPoisonGuard(c.store.metadata)
	if cfg.MapForeign != nil && cfg.Advice != nil {
		var topics []string
		for _, r := range cfg.Routes {
			topics = append(topics, r.Topics()...)
		}
		unmapped := identity.NewUnmapped(cfg.Advice, topics)
		for _, g := range c.groups {
			g.identity.Unmapped = unmapped
		}
	}
	c.registerPendingChecks()
	c.reassigners, c.handlersDone = c.newReassigners(), make(chan struct{})
	return c
}

// OnLater sets engine.Config.Later. It is called before Run.
func (c *Consumer) OnLater(f func(in time.Duration, passed bool)) { c.later = f }

// OnParked sets a function that is called after a message was parked, and must not block. It is
// called before Run.
func (c *Consumer) OnParked(f func()) { c.parked = f }

// Hand returns the in-flight set.
func (c *Consumer) Hand() *engine.InFlight { return &c.executor.InFlight }

// InWork returns the number of messages in flight, including those of groups without
// an inbox.
func (c *Consumer) InWork() int {
	n := c.executor.InFlight.Len()
	for _, g := range c.groups {
		n += int(g.direct.Load())
	}
	return n
}

// Groups are the groups that Run serves.
func (c *Consumer) Groups() []string {
	names := make([]string, len(c.groups))
	for i, g := range c.groups {
		names[i] = g.name
	}
	return names
}

// Sources are the queues that Run receives from.
func (c *Consumer) Sources() []transport.Source {
	srcs := make([]transport.Source, len(c.groups))
	for i, g := range c.groups {
		srcs[i] = g.source
	}
	return srcs
}

// Run starts handlers until take ends, receives until receive ends, cancels handlers
// when work ends, and stores outcomes until last ends. The contexts must end in that
// order. Deliveries after take has ended are stored and acknowledged for the next
// instance; a group without an inbox returns them to the broker.
func (c *Consumer) Run(take, receive, work, last context.Context) {
	var loops, workers, reassigned, executor sync.WaitGroup
	executor.Go(func() { c.executor.Run(work, last) })
	loops.Go(func() { c.poison.run(take, c.cfg.Probation) })
	for _, r := range c.reassigners {
		reassigned.Add(1)
		loops.Go(func() {
			wait := r.round(take)
			reassigned.Done()
			r.run(take, wait)
		})
	}
	for _, g := range c.groups {
		for range g.receiverCount() {
			if g.source.Retry != nil {
				loops.Go(func() { g.receiveDirect(take, last) })
				continue
			}
			loops.Go(func() {
				if g.source.Ordered {
					reassigned.Wait() // rows of a renamed subscription go before new messages
					g.awaitFormerRows(receive)
				}
				g.receive(receive, work)
			})
		}
		loops.Go(func() { g.shareSurplus(take) })
		for _, p := range g.pools {
			p.start(take, work, &workers)
		}
	}
	for _, rt := range c.queues {
		if rt.Retry == nil && c.sharing != nil {
			loops.Go(func() { (&turnPoller{rt: rt, samplers: c.newSamplers()}).run(take) })
		}
		for _, l := range rt.limiters {
			loops.Go(func() { l.Run(last, c.handlersDone) })
		}
	}
	if len(c.groups) > 0 {
		for _, renewer := range append([]*engine.Renewer{c.cfg.Renewer}, c.cfg.OtherVersions...) {
			loops.Go(func() { c.matchLoop(take, renewer) })
		}
	}
	<-take.Done()
	c.executor.Drain()
	c.releaseQueued()
	workers.Wait()
	close(c.handlersDone)
	loops.Wait()
	c.releaseQueued() // what was added meanwhile
	c.executor.Close()
	executor.Wait()
}

// HandlersDone is closed when Run starts no more handlers and all have returned.
func (c *Consumer) HandlersDone() <-chan struct{} { return c.handlersDone }

func (c *Consumer) releaseQueued() {
	for _, g := range c.groups {
		g.releaseQueued()
	}
}

// Freed is signalled when capacity has appeared.
func (c *Consumer) Freed() <-chan struct{} { return c.freed }

// Admit starts rows that were found in the table and are in flight.
func (c *Consumer) Admit(lease *engine.Lease, recs []*storage.Record) {
	served := make([]*storage.Record, 0, len(recs))
	for _, rec := range recs {
		rt := c.routeOf(rec)
		if rt != nil {
			rt.reserved.remove(rec.ID)
			rt.arrivals.polled(rec)
		}
		if rt == nil && !rec.Final {
			c.unserved(lease.Context(), lease, rec, noSubscription)
			continue
		}
		served = append(served, rec)
	}
	c.admit(lease, false, served)
}

// admit starts rows. No worker takes a batch before all of them are queued.
func (c *Consumer) admit(lease *engine.Lease, fresh bool, recs []*storage.Record) {
	for _, rec := range recs {
		if rt := c.routeOf(rec); rt != nil {
			rt.load.enter(rec, fresh)
		}
	}
	var together func(queues []*engine.Queue[*route])
	together = func(queues []*engine.Queue[*route]) {
		if len(queues) == 0 {
			c.executor.Admit(lease, fresh, recs...)
			return
		}
		queues[0].Together(func() { together(queues[1:]) })
	}
	together(c.batchQueues)
}

// start puts a row into its group's queue.
func (c *Consumer) start(r *engine.Row) {
	rt := c.queues[queueKey{r.Group, r.Subscriber}]
	if c.cfg.TenantHeader != "" {
		c.setTenant(r)
	}
	rt.enqueue(r)
	signal(rt.group.holding)
	if rt.turns.asleep.Load() {
		signal(rt.turns.wake)
	}
}

// routeOf returns the subscription of a row, or nil.
func (c *Consumer) routeOf(rec *storage.Record) *route {
	return c.queues[queueKey{rec.Group, rec.Subscriber}]
}

func (c *Consumer) onFreed(rs []*engine.Row) {
	for _, r := range rs {
		rt := c.queues[queueKey{r.Group, r.Subscriber}]
		if rt == nil {
			c.unservedQueues.add(unservedQueue{r.Version, r.Group, r.Subscriber})
			continue
		}
		if r.Succeeded {
			rt.rowFinished()
			rt.work.succeeded.Add(1)
		}
		if r.Key != "" {
			rt.keyedRowLeaves()
			rt.reserved.remove(r.ID) // a poll may have started it before it was reserved
		}
		if _, ok := r.Note.(attempt.PassOn); ok {
			rt.reserved.add(r.Record)
			signal(rt.group.holding)
		}
		if !r.Weightless {
			rt.load.leave(r.Record, r.Fresh)
		}
		rt.turns.leave(r.ID)
		if r.Key != "" {
			signal(c.keyFree)
		}
		rt.group.wakeUnblocked()
	}
	if len(rs) == 1 && c.routeOf(rs[0].Record) != nil {
		c.routeOf(rs[0].Record).capacityFreed()
	} else {
		c.capacityFreed()
	}
}

// WithPrefix prepends a configured prefix to a group or topic name.
func WithPrefix(prefix, name string) string {
	if prefix == "" {
		return name
	}
	return prefix + "." + name
}

func signal(c chan struct{}) {
	select {
	case c <- struct{}{}:
	default:
	}
}
