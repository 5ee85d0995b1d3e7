package keptconn

import (
	"context"
	"fmt"
	"math/rand/v2"
	"slices"
	"sync"
	"sync/atomic"
	"testing"
	"testing/synctest"
	"time"

	"github.com/capbus/gocap/internal/sqltx/pool/txlimit"
)

// queuePool serves its oldest waiter, as pgxpool does, or a random one, as database/sql does.
type queuePool struct {
	mu      sync.Mutex
	usage   txlimit.Usage
	random  *rand.Rand // nil for the oldest
	waiting []chan struct{}

	advanced time.Time     // when a waiter was last served, or the first one arrived
	longest  time.Duration // for which the pool has had waiters and served none
}

func (p *queuePool) describe() txlimit.Usage {
	p.mu.Lock()
	defer p.mu.Unlock()
	return p.usage
}

func (p *queuePool) longestPause() time.Duration {
	p.mu.Lock()
	defer p.mu.Unlock()
	return p.longest
}

func (p *queuePool) acquire(ctx context.Context) (struct{}, error) {
	p.mu.Lock()
	defer p.mu.Unlock()
	if !p.usage.Full() {
		p.usage.InUse++
		return struct{}{}, nil
	}
	begun := time.Now()
	if len(p.waiting) == 0 {
		p.advanced = begun
	}
	served := make(chan struct{})
	p.waiting = append(p.waiting, served)
	p.mu.Unlock()
	select {
	case <-served:
	case <-ctx.Done():
	}
	p.mu.Lock()
	p.usage.Waited += time.Since(begun)
	if i := slices.Index(p.waiting, served); i >= 0 {
		p.waiting = slices.Delete(p.waiting, i, i+1)
		return struct{}{}, ctx.Err()
	}
	return struct{}{}, nil
}

func (p *queuePool) release(struct{}) {
	p.mu.Lock()
	defer p.mu.Unlock()
	if len(p.waiting) == 0 {
		p.usage.InUse--
		return
	}
	p.longest = max(p.longest, time.Since(p.advanced))
	p.advanced = time.Now()
	i := 0
	if p.random != nil {
		i = p.random.IntN(len(p.waiting))
	}
	close(p.waiting[i])
	p.waiting = slices.Delete(p.waiting, i, i+1)
}

// service is an application and its bus on one pool.
type service struct {
	pool  *queuePool
	slots *txlimit.Slots

	engines, handlers *Keeper[struct{}]
}

// access calls during while it has a connection, unless ctx ends first.
type access func(ctx context.Context, during func())

func newService(random *rand.Rand, conns int) *service {
	s := &service{pool: &queuePool{usage: txlimit.Usage{Limit: conns}}}
	if random.IntN(2) == 0 {
		s.pool.random = rand.New(rand.NewPCG(random.Uint64(), 0)) //nolint:gosec // a seeded test
	}
	s.slots = txlimit.OfPool(txlimit.NewPool(s.pool, s.pool.describe), conns-1)
	pool := Pool[struct{}]{
		Slots: func() *txlimit.Slots { return s.slots }, Acquire: s.pool.acquire, Release: s.pool.release,
		Reset: func(context.Context, struct{}) bool { return true },
	}
	s.engines = New(pool)
	pool.ReturnsUnused = true
	s.handlers = New(pool)
	return s
}

func (s *service) close() {
	s.engines.Close()
	s.handlers.Close()
}

func (s *service) plain(ctx context.Context, during func()) {
	if c, err := s.pool.acquire(ctx); err == nil {
		defer s.pool.release(c)
		during()
	}
}

func (s *service) engine(ctx context.Context, during func()) { s.kept(ctx, s.engines, during) }

func (s *service) kept(ctx context.Context, keeper *Keeper[struct{}], during func()) {
	if c, err := keeper.Take(ctx); c != nil {
		defer c.Return(true)
		during()
	} else if err == nil {
		s.plain(ctx, during)
	}
}

func (s *service) joinTx(ctx context.Context, during func()) {
	if ticket, entered := s.slots.Enter(ctx, txlimit.Request); entered {
		defer s.slots.Leave(ticket.Class)
		s.plain(ctx, during)
	}
}

func (s *service) handler(ctx context.Context, during func()) {
	if ticket, entered := s.slots.Enter(ctx, txlimit.Handler); entered {
		defer s.slots.Leave(ticket.Class)
		connected := sync.OnceFunc(s.slots.Connected)
		defer connected()
		s.kept(ctx, s.handlers, func() {
			connected()
			during()
		})
	}
}

func pick[T any](random *rand.Rand, choices ...T) T { return choices[random.IntN(len(choices))] }

func sleeping(d time.Duration) func() { return func() { time.Sleep(d) } }

// startTraffic starts the engines, handlers with an endless backlog, and requests with deadlines. Each of them
// needs one connection at a time.
func (s *service) startTraffic(ctx context.Context, random *rand.Rand, all *sync.WaitGroup) {
	repeat := func(use access, takes, deadline time.Duration) {
		pause := time.Duration(50+random.IntN(500)) * time.Millisecond
		all.Go(func() {
			for ctx.Err() == nil {
				limited, cancel := context.WithTimeout(ctx, deadline)
				use(limited, sleeping(takes))
				cancel()
				time.Sleep(pause)
			}
		})
	}
	for range 3 {
		repeat(s.engine, 5*time.Millisecond, time.Hour)
	}
	for range pick(random, 0, 2, 20) {
		repeat(s.handler, pick(random, 100*time.Millisecond, 2*time.Second), time.Hour)
	}
	for range pick(random, 0, 3, 25) {
		repeat(pick(random, s.plain, s.joinTx), 100*time.Millisecond, pick(random, 300*time.Millisecond, 2*time.Second))
	}
}

// Fewer workers than the pool has connections each hold one and wait for a second. They cannot exhaust the pool
// by themselves, so they must finish, and the bus may stop the pool's queue for only one hold at a time.
func TestNoConnectionIsWithheldIndefinitely(t *testing.T) {
	t.Parallel()
	seeds := uint64(200)
	if testing.Short() {
		seeds = 30
	}
	for seed := range seeds {
		t.Run(fmt.Sprint("seed ", seed), func(t *testing.T) {
			t.Parallel()
			synctest.Test(t, func(t *testing.T) { runMix(t, seed) })
			synctest.Test(t, func(t *testing.T) { runLock(t, seed) })
		})
	}
}

func runMix(t *testing.T, seed uint64) {
	t.Helper()
	const rounds, slowest = 5, 7 * time.Second
	random := rand.New(rand.NewPCG(seed, 0)) //nolint:gosec // a seeded test
	conns := 3 + random.IntN(18)
	s := newService(random, conns)
	defer s.close()
	workers := pick(random, conns-1, 1+random.IntN(conns-1))
	ctx, cancel := context.WithTimeout(t.Context(), 2*rounds*time.Duration(workers)*txlimit.MaxStall)
	var traffic, working sync.WaitGroup
	defer traffic.Wait()
	defer cancel()
	s.startTraffic(ctx, random, &traffic)

	firsts := pick(random, []access{s.plain}, []access{s.joinTx}, []access{s.handler}, []access{s.plain, s.joinTx, s.handler})
	seconds := pick(random, []access{s.plain}, []access{s.joinTx}, []access{s.plain, s.joinTx, s.engine})
	var finished atomic.Int64
	for range workers {
		first := pick(random, firsts...)
		second := pick(random, seconds...)
		takes := pick(random, 20*time.Millisecond, 500*time.Millisecond, slowest)
		working.Go(func() {
			for range rounds {
				first(ctx, func() {
					time.Sleep(takes)
					second(ctx, sleeping(5*time.Millisecond))
				})
			}
			if ctx.Err() == nil {
				finished.Add(1)
			}
		})
	}
	working.Wait()
	if n := finished.Load(); n < int64(workers) {
		t.Errorf("%d of %d workers have finished on a pool of %d", n, workers, conns)
	}
	if pause := s.pool.longestPause(); pause > txlimit.MaxHold+2*slowest {
		t.Errorf("a pool of %d has served no waiter for %s", conns, pause)
	}
}

// runLock fills the slots with transactions that each need a second connection twice, and blocks those statements
// with a lock. The bus's long wait behind them starts a long hold, which must not stall them after the lock has ended.
func runLock(t *testing.T, seed uint64) {
	t.Helper()
	random := rand.New(rand.NewPCG(seed, 1)) //nolint:gosec // a seeded test
	conns := 4 + random.IntN(17)
	s := newService(random, conns)
	defer s.close()
	ctx, cancel := context.WithTimeout(t.Context(), time.Hour)
	var engines, working sync.WaitGroup
	defer engines.Wait()
	defer cancel()
	engines.Go(func() {
		for ctx.Err() == nil {
			s.engine(ctx, sleeping(time.Millisecond))
			time.Sleep(200 * time.Millisecond)
		}
	})
	unlocked := time.Now().Add(pick(random, 5*time.Second, 20*time.Second))
	write := func() { time.Sleep(max(time.Until(unlocked), time.Millisecond)) }
	inTx := pick(random, s.handler, s.joinTx)
	for range conns - 1 {
		working.Go(func() {
			inTx(ctx, func() {
				time.Sleep(10 * time.Millisecond)
				s.plain(ctx, write)
				s.plain(ctx, write)
			})
		})
	}
	working.Wait()
	if late := time.Since(unlocked); late > 2*time.Second {
		t.Errorf("on a pool of %d, the transactions have ended %s after the lock", conns, late)
	}
}
