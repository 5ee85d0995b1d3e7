package rabbitmq_test

import (
	"context"
	"errors"
	"fmt"
	"sync"
	"testing"
	"time"

	"github.com/capbus/gocap/internal/testkit/testwait"
	"github.com/capbus/gocap/transport"
)

// traffic is messages on their way: senders send each until it is stored, and a
// receiver takes them, both as the engine does.
type traffic struct {
	t     *testing.T
	tr    transport.Transport
	topic string
	group string
	end   context.CancelFunc
	loops sync.WaitGroup

	mu       sync.Mutex
	asked    int // for all senders
	stored   map[string]bool
	got      map[string]int
	errs     map[string]int
	lastSend time.Time
	lastGot  time.Time
}

// newTraffic starts a receiver of a new group and returns when it gets messages.
func newTraffic(t *testing.T, tr transport.Transport) *traffic {
	t.Helper()
	ctx, cancel := context.WithCancel(t.Context())
	f := &traffic{
		t: t, tr: tr, topic: "traffic." + newID(), group: newName(), end: cancel,
		stored: map[string]bool{}, got: map[string]int{}, errs: map[string]int{},
	}
	f.loops.Go(func() { f.receive(ctx) })
	t.Cleanup(f.stop)
	return f
}

func (f *traffic) stop() {
	f.end()
	f.loops.Wait()
}

func (f *traffic) source() transport.Source {
	return transport.Source{Group: f.group, Topics: []string{f.topic}, Window: 200}
}

func (f *traffic) receive(ctx context.Context) {
	for ctx.Err() == nil {
		err := f.tr.Receive(ctx, f.source(), func(_ context.Context, batch []transport.Delivery) {
			f.change(func() {
				for _, d := range batch {
					f.got[d.Message().ID]++
				}
				f.lastGot = time.Now()
			})
			for _, d := range batch {
				_ = d.Ack() // one that is lost comes again
			}
		})
		if ctx.Err() == nil {
			f.note(err)
			pause()
		}
	}
}

// flood starts three senders that share n messages.
func (f *traffic) flood(n int) {
	for range 3 {
		f.send(load(f.t, n)/3, 100)
	}
}

// send starts a sender of n messages in batches.
func (f *traffic) send(n, batch int) {
	f.change(func() { f.asked += n })
	f.loops.Go(func() {
		for ; n > 0; n -= batch {
			var msgs []*transport.Message
			for range min(n, batch) {
				msgs = append(msgs, message(f.topic, newID()))
			}
			f.sendUntilStored(msgs)
		}
	})
}

func (f *traffic) sendUntilStored(msgs []*transport.Message) {
	for len(msgs) > 0 && f.t.Context().Err() == nil {
		var left []*transport.Message
		for i, err := range f.tr.Send(f.t.Context(), msgs) {
			if err != nil {
				f.note(err)
				left = append(left, msgs[i])
				continue
			}
			f.change(func() { f.stored[msgs[i].ID], f.lastSend = true, time.Now() })
		}
		if msgs = left; len(left) > 0 {
			pause()
		}
	}
}

func (f *traffic) change(do func()) {
	f.mu.Lock()
	defer f.mu.Unlock()
	do()
}

// note counts what went wrong, by kind.
func (f *traffic) note(err error) {
	kind := "other: " + fmt.Sprint(err)
	for _, is := range []error{transport.ErrUnavailable, transport.ErrUnroutable, transport.ErrRejected, transport.ErrBusy} {
		if errors.Is(err, is) {
			kind = is.Error()
		}
	}
	f.change(func() { f.errs[kind]++ })
}

// until polls a condition under the mutex.
func (f *traffic) until(what string, is func() bool) {
	f.t.Helper()
	budget := testwait.NewBudget(slowly + time.Duration(load(f.t, 0))*time.Millisecond*5)
	if !budget.Poll(func() (done bool) { f.change(func() { done = is() }); return done }) {
		f.change(func() {
			f.t.Fatalf("timed out until %s; stored %d, got %d, errors %v", what, len(f.stored), len(f.got), f.errs)
		})
	}
}

func (f *traffic) untilGot(n int) {
	f.t.Helper()
	f.until(fmt.Sprintf("%d messages are received", n), func() bool { return len(f.got) >= n })
}

// complete waits until all messages are stored, and checks that each has come, and
// that nothing was counted as an attempt.
func (f *traffic) complete() {
	f.t.Helper()
	f.until("all messages are stored and received", func() bool {
		if len(f.stored) < f.asked {
			return false
		}
		for id := range f.stored {
			if f.got[id] == 0 {
				return false
			}
		}
		return true
	})
	f.mu.Lock()
	defer f.mu.Unlock()
	more := 0
	for _, times := range f.got {
		more += times - 1
	}
	f.t.Logf("%d messages, %d came again, errors on the way: %v", f.asked, more, f.errs)
	for kind, n := range f.errs {
		switch kind {
		case transport.ErrUnavailable.Error(), transport.ErrUnroutable.Error(), transport.ErrBusy.Error():
		default:
			f.t.Errorf("%d times an outcome that counts as an attempt: %s", n, kind)
		}
	}
}

// resumed waits until messages are sent and received again, and returns how long that took
// from an independent client's first success.
func (f *traffic) resumed(n *node) time.Duration {
	f.t.Helper()
	since := n.up()
	f.send(20, 1) // all of the others could be through
	f.until("messages move again", func() bool { return f.lastSend.After(since) && f.lastGot.After(since) })
	return time.Since(since)
}
