package keptconn

import (
	"context"
	"sync"
	"sync/atomic"
	"testing"
	"testing/synctest"
	"time"

	"github.com/capbus/gocap/internal/sqltx/pool/txlimit"
)

const (
	poolSize    = 20
	requestTime = 200 * time.Millisecond
)

// pool serves its oldest waiter first, in virtual time. A connection is the time at which it was acquired.
type pool struct {
	inUse    chan struct{}
	waited   atomic.Int64
	requests atomic.Int64
	resets   atomic.Int64
	clients  sync.WaitGroup
	keeper   *Keeper[time.Time]
}

func withPool(t *testing.T, test func(ctx context.Context, p *pool)) {
	t.Helper()
	withPoolOf(t, poolSize, test)
}

func withPoolOf(t *testing.T, size int, test func(ctx context.Context, p *pool)) {
	t.Helper()
	synctest.Test(t, func(t *testing.T) {
		p := &pool{inUse: make(chan struct{}, size)}
		slots := txlimit.OfPool(txlimit.NewPool(p, func() txlimit.Usage {
			return txlimit.Usage{Limit: size, InUse: len(p.inUse), Waited: time.Duration(p.waited.Load())}
		}), size-1)
		p.keeper = New(Pool[time.Time]{
			Slots: func() *txlimit.Slots { return slots }, Acquire: p.acquire, Release: p.release,
			Reset: func(context.Context, time.Time) bool { return p.resets.Add(1) > 0 },
		})
		ctx, cancel := context.WithCancel(t.Context())
		test(ctx, p)
		cancel()
		p.clients.Wait()
		time.Sleep(txlimit.MaxHold + time.Second)
		if n := len(p.inUse); n > 0 {
			t.Errorf("%d connections are kept after the peak", n)
		}
		p.keeper.Close()
	})
}

func (p *pool) acquire(ctx context.Context) (time.Time, error) {
	begun := time.Now()
	defer func() { p.waited.Add(int64(time.Since(begun))) }()
	select {
	case p.inUse <- struct{}{}:
		return time.Now(), nil
	case <-ctx.Done():
		return time.Time{}, ctx.Err()
	}
}

func (p *pool) release(time.Time) { <-p.inUse }

func (p *pool) idle() int {
	p.keeper.mu.Lock()
	defer p.keeper.mu.Unlock()
	return len(p.keeper.idle)
}

// crowd starts clients, which call during while they have a connection.
func (p *pool) crowd(ctx context.Context, clients int, during func()) {
	for range clients {
		p.clients.Go(func() {
			for c, err := p.acquire(ctx); err == nil; c, err = p.acquire(ctx) {
				during()
				p.release(c)
				p.requests.Add(1)
			}
		})
	}
	synctest.Wait()
}

// use returns the age of the connection that it has used.
func (p *pool) use(ctx context.Context, d time.Duration, sound bool) time.Duration {
	c, _ := p.keeper.Take(ctx)
	time.Sleep(d)
	if c == nil {
		return 0
	}
	defer c.Return(sound)
	return time.Since(c.Value)
}

func TestBurstsKeepUpAndLeaveThePoolToRequests(t *testing.T) {
	t.Parallel()
	withPool(t, func(ctx context.Context, p *pool) {
		const duration = 5 * time.Minute
		messages := make(chan struct{}, 1<<20)
		p.crowd(ctx, 2000, func() {
			time.Sleep(requestTime)
			messages <- struct{}{}
		})
		var tooOld atomic.Bool
		for range 16 {
			p.clients.Go(func() {
				for {
					select {
					case <-messages:
						if p.use(ctx, 20*time.Millisecond, true) > 2*time.Minute {
							tooOld.Store(true)
						}
					case <-ctx.Done():
						return
					}
				}
			})
		}
		const warmUp = time.Minute // the first connections come through the whole queue
		time.Sleep(warmUp)
		backlog := 0
		for range (duration - warmUp) / time.Second {
			time.Sleep(time.Second)
			backlog = max(backlog, len(messages))
		}
		requests := p.requests.Load()
		if alone := int64(poolSize * duration / requestTime); requests < alone*8/10 || int64(backlog) > requests/100 || tooOld.Load() {
			t.Errorf("%d requests of %d, up to %d messages have waited, a connection was too old: %v", requests, alone, backlog, tooOld.Load())
		}
	})
}

func TestBusyBusLeavesHalfOfASmallPoolToRequests(t *testing.T) {
	t.Parallel()
	withPoolOf(t, 4, func(ctx context.Context, p *pool) {
		p.crowd(ctx, 50, func() { time.Sleep(requestTime) })
		for range 4 {
			p.clients.Go(func() {
				for ctx.Err() == nil {
					p.use(ctx, 5*time.Millisecond, true)
				}
			})
		}
		time.Sleep(time.Minute)
		onTwoConnections := int64(2 * time.Minute / requestTime)
		if n := p.requests.Load(); n < onTwoConnections*95/100 {
			t.Errorf("%d requests have finished, want about %d", n, onTwoConnections)
		}
	})
}

func TestConnectionReturnsAfterAnError(t *testing.T) {
	t.Parallel()
	withPool(t, func(ctx context.Context, p *pool) {
		p.crowd(ctx, 100, func() { time.Sleep(requestTime) })
		p.use(ctx, time.Millisecond, true)
		if kept, fresh := p.use(ctx, time.Millisecond, false), p.use(ctx, 0, true); kept != 2*time.Millisecond || fresh != 0 {
			t.Errorf("the connection before the error is %s old, and the one after it %s", kept, fresh)
		}
	})
}

// Each client has a connection, and then needs a second. The busy bus has the only one that is left.
func TestClientsThatWaitForTheKeptConnectionGetIt(t *testing.T) {
	t.Parallel()
	withPool(t, func(ctx context.Context, p *pool) {
		last, _ := p.acquire(ctx)
		p.crowd(ctx, poolSize-1, func() {
			time.Sleep(requestTime)
			if c, err := p.acquire(ctx); err == nil {
				p.release(c)
			}
		})
		time.AfterFunc(20*time.Millisecond, func() { p.release(last) })
		for begun := time.Now(); time.Since(begun) < 2*time.Second; {
			p.use(ctx, time.Millisecond, true)
		}
		if n := p.requests.Load(); n < poolSize-1 {
			t.Errorf("only %d requests have finished", n)
		}
	})
}

// The connection arrives after its caller has given up, and the database can fail over before the next one comes.
func TestConnectionThatWasNeverUsedIsCheckedAfterIdling(t *testing.T) {
	t.Parallel()
	withPool(t, func(ctx context.Context, p *pool) {
		p.crowd(ctx, 2*poolSize, func() { time.Sleep(requestTime) })
		impatient, cancel := context.WithTimeout(ctx, time.Millisecond)
		defer cancel()
		p.use(impatient, 0, true)
		time.Sleep(3 * requestTime)
		if age := p.use(ctx, 0, true); age == 0 || p.resets.Load() != 1 {
			t.Errorf("a connection that was kept for %s has had %d resets", age, p.resets.Load())
		}
	})
}

func TestEndOfTheHoldLeavesNothingBehind(t *testing.T) {
	t.Parallel()
	withPool(t, func(ctx context.Context, p *pool) {
		p.crowd(ctx, 2000, func() { time.Sleep(requestTime) })
		p.use(ctx, 0, true)
		p.use(ctx, 0, true)
		before := p.idle()
		begun := time.Now()
		p.keeper.pool.Slots().Hold.End()
		p.keeper.running.Wait()
		if after := p.idle(); before != 1 || after != 0 || time.Since(begun) > 0 {
			t.Errorf("%d of %d connections are still kept, and an acquisition has run for %s", after, before, time.Since(begun))
		}
	})
}
