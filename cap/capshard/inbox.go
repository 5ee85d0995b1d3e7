package capshard

import (
	"context"
	"slices"
	"sync"
	"sync/atomic"
	"time"

	"github.com/capbus/gocap/internal/util/backoff"
	"github.com/capbus/gocap/transport"
)

// storeTimeout is how long a shard can delay the others before its messages go to the home bus.
const storeTimeout = 2 * time.Second

// inbox is the way into one shard's inbox for one group.
type inbox struct {
	// overdue counts the calls that have exceeded storeTimeout and still run. No other begins meanwhile,
	// which bounds memory, and their end shows that the shard is back.
	overdue atomic.Int64

	mu        sync.Mutex
	receivers []*receiver // none while the shard is stopped or the group is paused there
	expected  time.Time   // until then, the shard is about to start
}

// receiver is a running Receive call of a shard's bus.
type receiver struct {
	ctx            context.Context //nolint:containedctx // that of the call, with its bus's limit on connections
	deliver, drain deliverFunc
	calls          sync.WaitGroup
}

// offer is a delivery to a shard. Only the shard's acknowledgement reaches the broker, because the home bus
// takes what the shard returns.
type offer struct {
	message, identified *transport.Message
	shard               string             // empty if unknown
	key                 string             // empty unless the group keeps an order
	broker              transport.Delivery // nil if the message comes from the home inbox
	ack                 func() error       // acknowledges broker once
	stored, refused     atomic.Bool
}

func (o *offer) Message() *transport.Message { return o.message }

// Ack leaves a failure to the home bus, which reports it only until its receiver reconnects.
func (o *offer) Ack() error {
	o.stored.Store(o.ack == nil || o.ack() == nil)
	return nil
}

// Nack gets a wait only for a message that the database cannot store.
func (o *offer) Nack(after time.Duration) error {
	o.refused.Store(after > 0)
	return nil
}

func (in *inbox) expect() {
	in.mu.Lock()
	defer in.mu.Unlock()
	in.expected = time.Now().Add(storeTimeout)
}

// serve lets r take offers until its context ends.
func (in *inbox) serve(r *receiver) {
	in.mu.Lock()
	in.receivers = append(in.receivers, r)
	in.expected = time.Time{}
	in.mu.Unlock()
	<-r.ctx.Done()
	in.mu.Lock()
	in.receivers = slices.DeleteFunc(in.receivers, func(other *receiver) bool { return other == r })
	in.mu.Unlock()
	r.calls.Wait()
}

// acquire returns a receiver and counts a call on it, or returns nil.
func (in *inbox) acquire() (r *receiver, expected bool) {
	in.mu.Lock()
	defer in.mu.Unlock()
	if len(in.receivers) == 0 || in.overdue.Load() > 0 {
		return nil, time.Now().Before(in.expected)
	}
	in.receivers[0].calls.Add(1)
	return in.receivers[0], false
}

type storeMode struct {
	// ordered waits for the shard without a limit, because an abandoned insert could overtake a later one.
	ordered bool
	drain   bool // see transport.Source.Drain
}

// store passes offers to the shard. Those that are not marked as stored afterwards may still be stored later.
func (in *inbox) store(ctx context.Context, offers []transport.Delivery, mode storeMode) {
	r, expected := in.acquire()
	for expected && backoff.Sleep(ctx, 10*time.Millisecond) {
		r, expected = in.acquire()
	}
	if r == nil {
		return
	}
	deliver := r.deliver
	if mode.drain {
		deliver = r.drain
	}
	if mode.ordered {
		defer r.calls.Done()
		call, cancel := context.WithCancel(r.ctx)
		defer cancel()
		defer context.AfterFunc(ctx, cancel)()
		deliver(call, offers) //nolint:contextcheck // see receiver.ctx
		return
	}
	done := make(chan struct{})
	timeout := time.AfterFunc(storeTimeout, func() {
		in.overdue.Add(1)
		close(done)
	})
	go func() {
		defer r.calls.Done()
		deliver(r.ctx, offers)
		if timeout.Stop() {
			close(done)
		} else {
			in.overdue.Add(-1)
		}
	}()
	<-done
}
