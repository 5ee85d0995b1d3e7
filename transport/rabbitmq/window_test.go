package rabbitmq_test

import (
	"context"
	"runtime"
	"strings"
	"sync"
	"testing"
	"time"

	"github.com/capbus/gocap/internal/testkit/testenv"
	"github.com/capbus/gocap/internal/testkit/testwait"
	"github.com/capbus/gocap/transport"
	"github.com/capbus/gocap/transport/rabbitmq"
)

// holder receives a group for as long as the test runs, and answers on request.
type holder struct {
	mu    sync.Mutex
	held  map[string]transport.Delivery // unanswered
	got   map[string]bool
	order []string
	ends  int
}

func hold(t *testing.T, tr *tidy, src transport.Source) *holder {
	t.Helper()
	must(t, tr.Declare(t.Context(), src))
	h := &holder{held: map[string]transport.Delivery{}, got: map[string]bool{}}
	ctx, cancel := context.WithCancel(t.Context())
	var all sync.WaitGroup
	all.Go(func() {
		for ctx.Err() == nil {
			_ = tr.Receive(ctx, src, h.deliver)
			h.mu.Lock()
			clear(h.held) // they come again
			h.ends++
			h.mu.Unlock()
		}
	})
	t.Cleanup(func() { cancel(); all.Wait() })
	return h
}

func (h *holder) deliver(_ context.Context, batch []transport.Delivery) {
	h.mu.Lock()
	defer h.mu.Unlock()
	for _, d := range batch {
		id := d.Message().ID
		if !h.got[id] {
			h.order = append(h.order, string(d.Message().Body[:1]))
		}
		h.held[id], h.got[id] = d, true
	}
}

func (h *holder) ack(t *testing.T) {
	t.Helper()
	h.mu.Lock()
	defer h.mu.Unlock()
	for id, d := range h.held {
		_ = d.Ack() // it may have gone back
		delete(h.held, id)
	}
}

// ackLarge acknowledges large messages that were redelivered after a resize. While they
// are held, the window rightly stays small.
func (h *holder) ackLarge() {
	h.mu.Lock()
	defer h.mu.Unlock()
	for id, d := range h.held {
		if len(d.Message().Body) > 1 {
			_ = d.Ack()
			delete(h.held, id)
		}
	}
}

// counts are those that are held, that came at all, and the receivers that ended.
func (h *holder) counts() (held, got, ends int) {
	h.mu.Lock()
	defer h.mu.Unlock()
	return len(h.held), len(h.got), h.ends
}

// TestLargeBodiesMakeTheWindowSmaller: a backlog of them before slow consumers is
// not in memory as a whole, all are delivered, and small ones get a large window
// again.
func TestLargeBodiesMakeTheWindowSmaller(t *testing.T) {
	t.Parallel()
	for name, ordered := range map[string]bool{"any order": false, "ordered": true} {
		t.Run(name, func(t *testing.T) {
			t.Parallel()
			const large, small = 60, 300
			tr := open(t, rabbitmq.Config{WindowBytes: 1 << 20, RefreshInterval: 300 * time.Millisecond})
			src := transport.Source{Group: "g." + newID(), Topics: []string{"t"}, Window: 200, Ordered: ordered}
			must(t, tr.Declare(t.Context(), src))
			var msgs []*transport.Message
			for i := range large {
				msgs = append(msgs, message("t", string(rune('A'+i))+strings.Repeat("x", 100<<10)))
			}
			stored(t, tr.Send(t.Context(), msgs))
			h := hold(t, tr, src)
			testwait.Eventually(t, "the window is full", func() bool { held, _, ends := h.counts(); return held == 10 && ends > 0 })
			time.Sleep(time.Second) // what more would come has come
			if held, _, _ := h.counts(); held > 11 {
				t.Errorf("%d bodies of 100 KiB are held, want what makes a MiB", held)
			}
			testwait.Eventually(t, "all large ones come", func() bool { h.ack(t); _, got, _ := h.counts(); return got == large })
			for i := 1; ordered && i < len(h.order); i++ {
				if h.order[i] < h.order[i-1] {
					t.Fatalf("order: %q", h.order)
				}
			}
			h.ack(t)
			msgs = nil
			for range small {
				msgs = append(msgs, message("t", "s"))
			}
			stored(t, tr.Send(t.Context(), msgs))
			testwait.Eventually(t, "the window is as it was", func() bool { h.ackLarge(); held, _, _ := h.counts(); return held == 200 })
			testwait.Eventually(t, "all small ones come", func() bool { h.ack(t); _, got, _ := h.counts(); return got == large+small })
		})
	}
}

// The broker sends the whole first window, although the receiver closes after a few messages.
func TestResizingKeepsNoBacklogInMemory(t *testing.T) { //nolint:paralleltest // it counts the memory of the process
	testenv.Full(t)
	const backlog, size = 300, 1 << 20
	tr := open(t, rabbitmq.Config{WindowBytes: 4 * size})
	src := transport.Source{Group: newName(), Topics: []string{"t"}, Window: backlog, Ordered: true}
	must(t, tr.Declare(t.Context(), src))
	for range backlog {
		stored(t, tr.Send(t.Context(), []*transport.Message{message("t", strings.Repeat("x", size))}))
	}
	before := liveHeap()
	peak := before
	h := hold(t, tr, src)
	testwait.Eventually(t, "the smaller window is full", func() bool {
		peak = max(peak, liveHeap())
		held, _, ends := h.counts()
		return held == 4 && ends > 0
	})
	if grown := peak - before; grown > backlog*size/2 {
		t.Errorf("the heap has grown by %d MiB", grown>>20)
	}
}

func liveHeap() uint64 {
	runtime.GC()
	var s runtime.MemStats
	runtime.ReadMemStats(&s)
	return s.HeapAlloc
}
