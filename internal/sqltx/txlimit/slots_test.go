package txlimit

import (
	"context"
	"testing"
	"testing/synctest"
	"time"
)

func TestHandlersAndRequestsShareTheSlots(t *testing.T) {
	t.Parallel()
	synctest.Test(t, func(t *testing.T) {
		s := &Slots{size: 8}
		ctx, cancel := context.WithCancel(t.Context())
		defer cancel()
		want := func(when string, handlers, requests int) {
			synctest.Wait()
			h, _ := s.Counts(Handler)
			r, _ := s.Counts(Request)
			if h != handlers || r != requests {
				t.Fatalf("%s: %d handlers and %d requests, want %d and %d", when, h, r, handlers, requests)
			}
		}
		enter := func(c Class) {
			for range 50 {
				go s.Enter(ctx, c)
			}
		}
		leave := func(c Class, n int) {
			for range n {
				s.Leave(c)
			}
		}
		enter(Handler)
		want("handlers alone", 8, 0)
		enter(Request)
		want("requests arrive", 8, 0)
		time.Sleep(longHandlers + recheck)
		want("the handlers take long", 8, 1)
		leave(Handler, 8)
		want("they have ended", 4, 4)
		leave(Request, 4)
		want("the requests have ended", 4, 4)
		s.AddKept(1, false)
		leave(Request, 2)
		want("the bus keeps a connection", 4, 3)
		if !s.Fits(1) || s.Fits(2) {
			t.Error("exactly one kept connection should fit")
		}
		cancel()
		synctest.Wait()
		leave(Handler, 4)
		leave(Request, 3)
		want("all have given up", 0, 0)
	})
}

func TestHandlersLeaveASlotWhileRequestsAreExpected(t *testing.T) {
	t.Parallel()
	synctest.Test(t, func(t *testing.T) {
		s := &Slots{size: spareFrom}
		s.TryEnter(Request)
		s.Leave(Request)
		handlers := 0
		for s.TryEnter(Handler) {
			handlers++
		}
		if handlers != spareFrom-1 || !s.TryEnter(Request) || !s.Fits(0) {
			t.Fatalf("%d handlers have left no slot for a request", handlers)
		}
		s.Leave(Request)
		time.Sleep(requestsExpected)
		if !s.TryEnter(Handler) {
			t.Error("the slot stays unused")
		}
	})
}
