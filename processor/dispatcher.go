package processor

import (
	"context"
	"sync"
	"sync/atomic"
	"time"

	"github.com/capbus/gocap/internal/quiet"
	"github.com/capbus/gocap/internal/rows"
	"github.com/capbus/gocap/storage"
	"github.com/capbus/gocap/transport"
)

const (
	senders  = 16 // batches on the wire at once
	perTopic = 4  // of one topic, so that one that hangs leaves room for others

	// maxWaiting is the most rows that wait in hand for their callback, or to be
	// tried alone.
	maxWaiting = 100

	// suspects is how many rows of dead instances are on the wire at once. If this
	// process dies too, so many are then sent one by one.
	suspects = 32
)

// DispatcherConfig configures a Dispatcher. All fields are required, unless said.
type DispatcherConfig struct {
	Transport transport.Transport
	Log       *quiet.Logger
	Policy    rows.Policy
	// Callback is called for a message that failed for good; may be nil.
	Callback func(ctx context.Context, rec *storage.Record, m *transport.Message)
	// KeepSent is how long a sent row stays; negative: it is deleted at once.
	KeepSent        time.Duration
	AllowUnroutable bool
	// SendWindow is the most rows in hand (two looks that meet may exceed it once),
	// and once more as many with a key; BatchSize is the most in one Send.
	SendWindow, BatchSize int
	// SendTimeout bounds one Send.
	SendTimeout time.Duration
	// Trace may be nil.
	Trace *Trace
	// Locked is as in NeedRetryConfig.
	Locked bool
	// Probation is how long this process must have lived before it sends rows
	// that saw two deaths or more.
	Probation time.Duration
	// Also own rows of other versions that this dispatcher sends, too; may be
	// empty. They share the pulse of the keeper.
	Also []*rows.Keeper
}

// Dispatcher sends the rows of the outbox that it is given.
type Dispatcher struct {
	cfg     DispatcherConfig
	desk    *rows.Desk
	queue   *rows.Queue[string] // by topic
	keeper  *rows.Keeper
	breaker *breaker
	freed   chan struct{}
	retry   *NeedRetry
	order   *Order
	keyed   atomic.Int64 // rows in hand that have a key
	keyFree chan struct{}
	bytes   atomic.Int64  // of headers and bodies in hand
	nobody  *quiet.Logger // of topics that no queue takes
	untaken untaken       // those topics
	unsent  unsent
	sending atomic.Int64 // calls of Send in flight
	// abandoned is set when a shutdown has found the broker down.
	abandoned atomic.Bool

	mu     sync.Mutex
	topics map[string]int // rows in hand
}

// NewDispatcher returns a Dispatcher and the NeedRetry that feeds it; the Run
// of each does the work.
func NewDispatcher(cfg DispatcherConfig, keeper *rows.Keeper, poll time.Duration) (*Dispatcher, *NeedRetry) {
	d := &Dispatcher{cfg: cfg, keeper: keeper, freed: make(chan struct{}, 1), keyFree: make(chan struct{}, 1), topics: map[string]int{}}
	d.nobody = &quiet.Logger{Log: cfg.Log.Log, Every: time.Minute}
	d.queue = rows.NewQueue(func(string) int { return perTopic })
	dc := rows.Config{
		Log: cfg.Log, Policy: cfg.Policy, Batch: cfg.BatchSize, Suspects: suspects, Probation: cfg.Probation,
		Waiting: max(1, min(maxWaiting, cfg.SendWindow/8)),
		Start:   func(r *rows.Row) { d.queue.Add(r.Topic, r) }, Freed: d.onFreed, Settled: cfg.Trace.settled(cfg.Log),
		Later: func(in time.Duration, passed bool) { d.retry.Later(in, passed) },
	}
	if cfg.Callback != nil {
		dc.Callback = d.callback
	}
	d.desk = rows.NewDesk(dc)
	keeper.Pulse().Many = senders
	for _, k := range d.keepers() {
		k.Ask([]storage.Lane{{}}, nil)
	}
	d.retry = NewNeedRetry(NeedRetryConfig{
		Keeper: keeper, Hand: &d.desk.Hand, Taker: d, Log: cfg.Log,
		PollInterval: poll, BatchSize: cfg.BatchSize, MaxBytes: rows.MaxLookBytes, Locked: cfg.Locked, TakenOver: cfg.Trace.takenOver(cfg.Log),
	})
	d.order = NewOrder(OrderConfig{
		Keeper: keeper, Hand: &d.desk.Hand, Taker: d, Log: cfg.Log,
		PollInterval: poll, BatchSize: cfg.BatchSize, MaxBytes: rows.MaxLookBytes,
	})
	d.desk.TellOfKeys(d.order)
	check := func(ctx context.Context) error {
		defer keeper.Pulse().Enter(ctx, "asking whether the broker is back")()
		return cfg.Transport.Check(ctx)
	}
	d.breaker = newBreaker(check, cfg.Log, d.onBrokerDown, d.onBrokerBack)
	return d, d.retry
}

// Hand is what this dispatcher has in hand.
func (d *Dispatcher) Hand() *rows.Hand { return &d.desk.Hand }

// Run takes rows until take ends, sends on the context work, and stores outcomes
// until last ends; then it has finished. Each is to end no earlier than the one
// before.
func (d *Dispatcher) Run(take, work, last context.Context) {
	var loops, desk sync.WaitGroup
	desk.Go(func() { d.desk.Run(work, last) })
	loops.Go(func() { d.breaker.run(take) })
	sends, cancelSends := context.WithCancel(work)
	for range senders {
		loops.Go(func() { d.send(take, sends) })
	}
	<-take.Done()
	d.desk.Drain()
	for _, r := range d.queue.Empty() {
		d.desk.GiveBack(r)
	}
	desk.Go(func() { d.cancelIfBrokerDown(sends, cancelSends) })
	loops.Wait()
	cancelSends()
	d.desk.Close()
	desk.Wait()
}

// Room implements Taker: nothing is taken while the breaker is open, and new
// rows are looked for when a quarter of the window is free.
func (d *Dispatcher) Room() []storage.Lane {
	free := d.free() - d.reserve()
	if free < max(1, d.cfg.SendWindow/4) {
		return nil
	}
	return []storage.Lane{{Limit: free}}
}

// free is how many rows more may be in hand.
func (d *Dispatcher) free() int {
	if d.bytes.Load() > rows.MaxHandBytes || d.breaker.isOpen() || d.desk.Draining() {
		return 0
	}
	return d.cfg.SendWindow - (d.desk.Hand.Len() - int(d.keyed.Load()))
}

// reserve is the part of the window that a backlog cannot fill: it is for rows
// that were just committed, of topics that have few in hand, so that a topic
// whose consumers are slow does not hold up the others.
func (d *Dispatcher) reserve() int { return d.cfg.SendWindow / 8 }

// wants reports whether a row that was just committed is taken.
func (d *Dispatcher) wants(rec *storage.Record) bool {
	if d.free() > d.reserve() {
		return true
	}
	d.mu.Lock()
	defer d.mu.Unlock()
	return d.topics[rec.Topic] < max(1, d.reserve()/4)
}

// Admit implements Taker.
func (d *Dispatcher) Admit(t *rows.Tenure, recs []*storage.Record) {
	d.mu.Lock()
	for _, rec := range recs {
		d.bytes.Add(rows.Size(rec))
		d.topics[rec.Topic]++
		if rec.Key != "" {
			d.keyed.Add(1)
		}
	}
	d.mu.Unlock()
	d.desk.Admit(t, false, recs...)
}

func (d *Dispatcher) onFreed(rs []*rows.Row) {
	d.mu.Lock()
	for _, r := range rs {
		if r.Key != "" {
			d.keyed.Add(-1)
			signal(d.keyFree)
		}
		d.bytes.Add(-rows.Size(r.Record))
		if d.topics[r.Topic]--; d.topics[r.Topic] == 0 {
			delete(d.topics, r.Topic)
		}
	}
	d.mu.Unlock()
	signal(d.freed)
}

// Freed implements Taker.
func (d *Dispatcher) Freed() <-chan struct{} { return d.freed }

func signal(c chan struct{}) {
	select {
	case c <- struct{}{}:
	default:
	}
}
