package keptconn

import (
	"context"
	"fmt"
	"math/rand/v2"
	"sync"
	"sync/atomic"
	"testing"
	"testing/synctest"
	"time"

	"github.com/capbus/gocap/internal/sqltx/pool/txlimit"
)

// peak is a service whose pool is crowded by clients that each hold a connection for requestTime.
type peak struct {
	*service

	running  sync.WaitGroup
	requests *atomic.Int64
}

// queueOrder says which waiter a pool serves next.
type queueOrder string

const (
	oldestFirst queueOrder = "oldest first"
	atRandom    queueOrder = "at random"
)

// atPeak runs a test on a pool with each of the orders.
func atPeak(t *testing.T, clients int, orders []queueOrder, test func(ctx context.Context, t *testing.T, p *peak)) {
	t.Helper()
	for _, order := range orders {
		t.Run(fmt.Sprintf("%d clients, %s", clients, order), func(t *testing.T) {
			synctest.Test(t, func(t *testing.T) {
				random := rand.New(rand.NewPCG(1, 0)) //nolint:gosec // a seeded test
				p := &peak{service: newService(random, poolSize)}
				p.pool.random = nil
				if order == atRandom {
					p.pool.random = random
				}
				defer p.close()
				defer p.running.Wait()
				ctx, cancel := context.WithCancel(t.Context())
				defer cancel()
				p.requests = p.repeat(ctx, clients, p.plain, requestTime)
				test(ctx, t, p)
			})
		})
	}
}

// repeat starts workers that use connections without a pause, and returns the count of those uses.
func (p *peak) repeat(ctx context.Context, workers int, use access, takes time.Duration) *atomic.Int64 {
	var uses atomic.Int64
	for range workers {
		p.running.Go(func() {
			for ctx.Err() == nil {
				use(ctx, sleeping(takes))
				uses.Add(1)
			}
		})
		time.Sleep(takes / poolSize) // so that the uses do not all end at once
	}
	return &uses
}

// Handlers have slots for nine of the 20 connections, but may keep only seven.
func TestSlowHandlersKeepOnlyTheirShare(t *testing.T) {
	t.Parallel()
	const duration, takes = 3 * time.Minute, 300 * time.Millisecond
	atPeak(t, 300, []queueOrder{oldestFirst, atRandom}, func(ctx context.Context, t *testing.T, p *peak) {
		t.Helper()
		handled := p.repeat(ctx, 16, p.handler, takes)
		time.Sleep(duration)
		if want := int64(12 * duration / requestTime); p.requests.Load() < want {
			t.Errorf("%d requests have finished, want at least %d", p.requests.Load(), want)
		}
		if want := int64(6 * duration / takes); handled.Load() < want {
			t.Errorf("%d messages were handled, want at least %d", handled.Load(), want)
		}
	})
}

func TestSingleWorkerKeepsItsConnection(t *testing.T) {
	t.Parallel()
	const duration, takes = 3 * time.Minute, 20 * time.Millisecond
	for _, clients := range []int{40, 300} {
		atPeak(t, clients, []queueOrder{oldestFirst, atRandom}, func(ctx context.Context, t *testing.T, p *peak) {
			t.Helper()
			handled := p.repeat(ctx, 1, p.handler, takes)
			time.Sleep(duration)
			if most := int64(duration / takes); handled.Load() < most*7/10 {
				t.Errorf("%d messages were handled, and a pool without waiters allows %d", handled.Load(), most)
			}
		})
	}
}

// A readiness probe usually has one second, and a wait in this pool's queue takes about three.
func TestSlowHandlersLeaveTheEnginesTheirConnection(t *testing.T) {
	t.Parallel()
	atPeak(t, 300, []queueOrder{oldestFirst}, func(ctx context.Context, t *testing.T, p *peak) {
		t.Helper()
		poll := func(times int) {
			for range times {
				p.engine(ctx, sleeping(time.Millisecond))
				time.Sleep(100 * time.Millisecond)
			}
		}
		poll(1000)
		for round := range 10 {
			poll(100 + 7*round)
			p.running.Go(func() { p.handler(ctx, sleeping(3*time.Second)) })
			synctest.Wait()
			probe, cancel := context.WithTimeout(ctx, time.Second)
			p.engine(probe, func() {})
			if probe.Err() != nil {
				t.Errorf("round %d: the probe got no connection", round)
			}
			cancel()
		}
	})
}

// every uses a connection briefly at an interval.
func (p *peak) every(ctx context.Context, interval time.Duration, use access) {
	p.running.Go(func() {
		for ctx.Err() == nil {
			use(ctx, sleeping(time.Millisecond))
			time.Sleep(interval)
		}
	})
}

// connectionsOfRequests returns how many connections the requests have on average during the next minutes.
func (p *peak) connectionsOfRequests() float64 {
	const duration = 3 * time.Minute
	before := p.requests.Load()
	time.Sleep(duration)
	return float64(p.requests.Load()-before) * requestTime.Seconds() / duration.Seconds()
}

// The engines' polls extend the hold, but only a handler's use replaces its connection before that is too old.
func TestUnusedConnectionOfHandlersReturnsDuringAPeak(t *testing.T) {
	t.Parallel()
	atPeak(t, 300, []queueOrder{oldestFirst}, func(ctx context.Context, t *testing.T, p *peak) {
		t.Helper()
		p.every(ctx, time.Second, p.engine)
		p.handler(ctx, func() {})
		time.Sleep(txlimit.MaxHold - time.Second)
		begun := time.Now()
		p.handler(ctx, func() {})
		if waited := time.Since(begun); waited > 0 {
			t.Errorf("the next message has waited %s for a connection", waited)
		}
		time.Sleep(txlimit.MaxHold + time.Second)
		if got := p.connectionsOfRequests(); got < poolSize-1.1 {
			t.Errorf("requests have %.1f connections, want all but that of the engines", got)
		}
	})
}
