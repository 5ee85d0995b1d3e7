package consumer

import (
	"context"
	"errors"
	"log/slog"
	"sync"
	"time"

	"github.com/capbus/gocap/internal/engine"
	"github.com/capbus/gocap/internal/util/backoff"
	"github.com/capbus/gocap/transport"
)

// session is one Receive call of a group without an inbox. Acknowledgements work only
// until Receive returns, so an ending session waits for its running handlers.
type session struct {
	g    *group
	life context.Context //nolint:containedctx // a session is a span of time; this is its end
	last context.Context //nolint:containedctx // it bounds what is stored after an attempt
	idle chan struct{}   // signalled when no delivery is outstanding

	mu       sync.Mutex
	draining bool // nothing more is begun
	open     int  // outstanding deliveries
}

// errReceiverLost is the cause by which a handler's context ends when its message
// is not this receiver's any more.
var errReceiverLost = errors.New("the receiver was lost: the broker delivers the message again")

// drainWait delays the nack of deliveries to an ending session, to avoid a redelivery
// loop.
const drainWait = time.Second

// maxWait limits a delivery's wait for a worker, checked every lateCheck. The broker's
// acknowledgement timeout runs meanwhile, and exceeding it interrupts every handler of
// the receiver.
const (
	maxWait   = 5 * time.Minute
	lateCheck = time.Minute
)

// receiveDirect is receive for a group without an inbox. It starts handlers until take
// ends, and waits for them until last ends.
func (g *group) receiveDirect(take, last context.Context) {
	wait := backoff.Backoff{Min: 50 * time.Millisecond, Max: time.Second}
	for {
		_, cancel, ok := g.untilPaused(take)
		if !ok {
			return
		}
		cancel()
		if take.Err() != nil {
			return
		}
		begun := time.Now()
		if err := g.receiveSession(take, last); err != nil && take.Err() == nil {
			g.interrupted(take, &wait, begun, err)
		}
	}
}

// receiveSession returns nil when the session has ended as it should.
func (g *group) receiveSession(take, last context.Context) error {
	root := context.WithoutCancel(take)
	life, die := context.WithCancelCause(root)
	receive, stop := context.WithCancel(root)
	defer stop()
	s := &session{g: g, life: life, last: last, idle: make(chan struct{}, 1)}
	var watching sync.WaitGroup
	watching.Go(func() { s.watch(take, last, stop) })
	err := g.receiveOnce(receive, g.source, func(ctx context.Context, batch []transport.Delivery) { s.deliver(ctx, batch) })
	die(errReceiverLost)
	watching.Wait()
	return err
}

// watch ends the session after a pause or shutdown, once no delivery is outstanding. A
// Resume before then keeps the session.
func (s *session) watch(take, last context.Context, stop func()) {
	late := time.NewTicker(lateCheck)
	defer late.Stop()
	for s.life.Err() == nil {
		paused, changed := s.g.pauseState()
		ended := take.Done()
		draining := paused || take.Err() != nil
		s.setDraining(draining)
		if draining {
			s.g.releaseQueued()
			if take.Err() != nil {
				ended, changed = nil, nil
			}
			if last.Err() != nil || s.outstanding() == 0 {
				stop()
				return
			}
		}
		select {
		case <-s.idle:
		case <-late.C:
			s.g.releaseLate()
		case <-changed:
		case <-ended:
		case <-last.Done():
		case <-s.life.Done():
		}
	}
}

// deliver passes a batch to the workers. The window of the source bounds what
// waits for them.
func (s *session) deliver(ctx context.Context, batch []transport.Delivery) {
	s.g.received()
	for _, d := range batch {
		r, ok := d.(transport.Retrier)
		if !ok {
			s.g.c.cfg.Log.Warn(ctx, "the transport declares Traits.BrokerRetry, but its deliveries do not implement Retrier", s.g.name, slog.String("group", s.g.name))
			_ = d.Nack(drainWait)
			continue
		}
		if s.g.excludedFrom(d.Message()) {
			s.g.ack(ctx, []transport.Delivery{d})
			continue
		}
		if !s.begin() {
			_ = d.Nack(drainWait)
			continue
		}
		s.g.admitDirect(&direct{Retrier: r, s: s})
	}
	if s.isDraining() { // since some of these deliveries were counted
		s.g.releaseQueued()
	}
}

// admitDirect puts a delivery into the line of its subscription.
func (g *group) admitDirect(d *direct) {
	base, m := g.record(d.Retrier.Message())
	rt := g.unmatchedRoute
	for _, r := range g.routes {
		if base.Fault == "" && transport.Match(r.Topic, base.Topic) {
			rt = r
		}
	}
	rec := recordFor(&rt.Route, base, orderKeys{})
	rec.Retries = d.Attempt() - 1
	d.rt, d.came, d.identified = rt, time.Now(), m
	if rt != g.unmatchedRoute {
		rt.noteKey(m.Headers[transport.HeaderKey])
	}
	rt.enqueue(&engine.Row{Record: rec, Note: d})
}

// releaseLate returns deliveries that have waited for maxWait. Their redelivery
// restarts the broker's timeout.
func (g *group) releaseLate() {
	for _, r := range g.pool.queue.Empty() {
		d, ok := r.Note.(*direct)
		switch {
		case !ok:
			g.c.start(r)
		case time.Since(d.came) < maxWait:
			d.rt.enqueue(r)
		default:
			d.release()
		}
	}
}

// releaseQueued gives back what waits for a worker.
func (g *group) releaseQueued() {
	for _, p := range g.pools {
		for _, r := range p.queue.Empty() {
			g.release(r)
		}
	}
}

// release gives back what was not worked on.
func (g *group) release(r *engine.Row) {
	if d, ok := r.Note.(*direct); ok {
		d.release()
		return
	}
	g.c.executor.Release(r)
}

// begin counts a delivery, unless the session starts nothing more.
func (s *session) begin() bool {
	s.mu.Lock()
	defer s.mu.Unlock()
	if s.draining {
		return false
	}
	s.open++
	s.g.direct.Add(1)
	return true
}

// replied is called once for each delivery that begin counted.
func (s *session) replied() {
	s.mu.Lock()
	defer s.mu.Unlock()
	s.g.direct.Add(-1)
	if s.open--; s.open == 0 {
		signal(s.idle)
	}
}

func (s *session) outstanding() int {
	s.mu.Lock()
	defer s.mu.Unlock()
	return s.open
}

func (s *session) setDraining(draining bool) {
	s.mu.Lock()
	defer s.mu.Unlock()
	s.draining = draining
}

func (s *session) isDraining() bool {
	s.mu.Lock()
	defer s.mu.Unlock()
	return s.draining
}
