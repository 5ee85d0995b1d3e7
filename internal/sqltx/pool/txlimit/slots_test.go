package txlimit

import (
	"context"
	"sync"
	"sync/atomic"
	"testing"
	"testing/synctest"
	"time"
)

func (s *Slots) tryHandler() bool {
	_, entered := s.TryEnter(Handler)
	return entered
}

func TestHandlersAndRequestsShareTheSlots(t *testing.T) {
	t.Parallel()
	synctest.Test(t, func(t *testing.T) {
		s := &Slots{size: 8}
		ctx, cancel := context.WithCancel(t.Context())
		defer cancel()
		tickets := map[Class]chan Ticket{Handler: make(chan Ticket, 50), Request: make(chan Ticket, 50)}
		want := func(when string, handlers, requests int) {
			synctest.Wait()
			if h, r := len(tickets[Handler]), len(tickets[Request]); h != handlers || r != requests {
				t.Fatalf("%s: %d handlers and %d requests, want %d and %d", when, h, r, handlers, requests)
			}
		}
		enter := func(c Class) {
			for range 50 {
				go func() {
					if ticket, entered := s.Enter(ctx, c); entered {
						tickets[c] <- ticket
					}
				}()
			}
		}
		leave := func(c Class, n int) {
			for range n {
				s.Leave((<-tickets[c]).Class)
			}
		}
		enter(Handler)
		want("handlers alone", 8, 0)
		enter(Request)
		want("requests arrive", 8, 0)
		time.Sleep(longHandlers + recheck)
		want("the handlers take long", 8, 1)
		leave(Request, 1)
		want("the next request does not wait again", 8, 1)
		leave(Handler, 8)
		want("the handlers have ended", 4, 4)
		leave(Request, 4)
		want("the requests have ended", 4, 4)
		time.Sleep(stalledAfter)
		leave(Handler, 2)
		want("the requests are stalled", 3, 5)
		cancel()
		synctest.Wait()
		leave(Handler, 3)
		leave(Request, 5)
		want("all have given up", 0, 0)
	})
}

func TestHandlersLeaveASlotFromTheFirstRequestOn(t *testing.T) {
	t.Parallel()
	for _, size := range []int{2, 3, 18} {
		synctest.Test(t, func(t *testing.T) {
			s := &Slots{size: size}
			first, _ := s.Enter(t.Context(), Request)
			s.Leave(first.Class)
			time.Sleep(time.Hour)
			handlers := 0
			for s.tryHandler() {
				handlers++
			}
			begun := time.Now()
			if ticket, _ := s.Enter(t.Context(), Request); handlers != size-1 || ticket.Class != Request || time.Since(begun) > 0 {
				t.Errorf("%d handlers have left none of %d slots for a request", handlers, size)
			}
		})
	}
}

// pool has one connection more than it has slots.
type pool struct {
	*Slots

	inUse    chan struct{}
	warnings atomic.Int64
}

// inPool runs concurrent requests, and compares their duration. synctest reports it if they deadlock on the pool.
func inPool(t *testing.T, conns, requests int, want time.Duration, during func(p *pool)) (warnings int64) {
	t.Helper()
	synctest.Test(t, func(t *testing.T) {
		p := &pool{inUse: make(chan struct{}, conns)}
		p.Slots = &Slots{size: conns - 1, usage: func() Usage { return Usage{Limit: conns, InUse: len(p.inUse)} }}
		begun := time.Now()
		var all sync.WaitGroup
		for range requests {
			all.Go(func() { p.inTx(Request, func() { during(p) }) })
		}
		all.Wait()
		if took := time.Since(begun); took != want {
			t.Errorf("%d requests on a pool of %d have taken %s, want %s", requests, conns, took, want)
		}
		warnings = p.warnings.Load()
	})
	return warnings
}

func (p *pool) connect(during func()) {
	p.inUse <- struct{}{}
	during()
	<-p.inUse
}

func (p *pool) inTx(c Class, during func()) {
	ctx, cancel := context.WithTimeout(context.Background(), 10*MaxStall)
	defer cancel()
	if ticket, entered := p.Enter(ctx, c); entered {
		defer p.Leave(ticket.Class)
		if ticket.Stalled {
			p.warnings.Add(1)
		}
		p.connect(during)
	}
}

func TestSlowRequestsKeepAConnectionForTheirOtherStatements(t *testing.T) {
	t.Parallel()
	const requests, slow = 50, MaxStall - time.Second
	for _, conns := range []int{10, 20, 26} {
		waves := (requests + conns - 2) / (conns - 1)
		warnings := inPool(t, conns, requests, time.Duration(waves)*slow, func(p *pool) {
			time.Sleep(slow)
			p.connect(func() {})
		})
		if warnings > 0 {
			t.Errorf("%d warnings on a pool of %d", warnings, conns)
		}
	}
}

func TestNestedRequestsWaitOnce(t *testing.T) {
	t.Parallel()
	warnings := inPool(t, 4, 3, MaxStall, func(p *pool) {
		time.Sleep(time.Second)
		for range 10 {
			p.inTx(Request, func() {})
		}
	})
	if warnings == 0 {
		t.Error("no request was reported as stalled")
	}
}

func TestRequestsThatWaitForHandlersFinish(t *testing.T) {
	t.Parallel()
	inPool(t, 4, 3, MaxStall, func(p *pool) {
		time.Sleep(time.Second)
		p.inTx(Handler, func() {})
	})
}

func TestWorkerKeepsItsSlotBetweenMessagesAtAPeak(t *testing.T) {
	t.Parallel()
	synctest.Test(t, func(t *testing.T) {
		s := &Slots{size: 8}
		s.tryHandler()
		for range 10 {
			go s.Enter(t.Context(), Request)
		}
		time.Sleep(time.Second)
		s.Leave(Handler)
		time.Sleep(recheck / 2)
		if !s.tryHandler() {
			t.Fatal("a request has taken the worker's slot")
		}
		s.Leave(Handler)
		time.Sleep(3 * recheck)
		if taken, _ := s.Counts(Request); taken != s.size {
			t.Errorf("requests have %d slots beside an idle worker", taken)
		}
	})
}

func TestStalledHandlersGetTheSlotOfRequests(t *testing.T) {
	t.Parallel()
	synctest.Test(t, func(t *testing.T) {
		s := &Slots{size: 3}
		first, _ := s.TryEnter(Request)
		s.Leave(first.Class)
		ctx, cancel := context.WithTimeout(t.Context(), 3*MaxStall)
		defer cancel()
		for i, want := range []bool{true, true, true, false} {
			if _, entered := s.Enter(ctx, Handler); entered != want {
				t.Errorf("handler %d has entered: %t", i+1, entered)
			}
		}
	})
}

func TestQueuedRequestsLeaveSlotsForBusyEngines(t *testing.T) {
	t.Parallel()
	for engines, want := range map[int64]int{0: 8, 3: 5, 20: 4} {
		synctest.Test(t, func(t *testing.T) {
			s := &Slots{size: 8}
			for range 50 {
				go s.Enter(t.Context(), Request)
			}
			synctest.Wait()
			s.engines.Store(engines)
			for range s.size {
				s.Leave(Request)
			}
			if taken, _ := s.Counts(Request); taken != want {
				t.Errorf("requests have %d slots beside %d statements of engines, want %d", taken, engines, want)
			}
		})
	}
}
