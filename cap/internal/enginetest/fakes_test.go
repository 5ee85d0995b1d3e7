package enginetest

import (
	"context"
	"log/slog"
	"slices"
	"sync/atomic"
	"time"

	"github.com/capbus/gocap/cap/internal/testrig"
	"github.com/capbus/gocap/internal/testkit/faultstore"
	"github.com/capbus/gocap/storage"
	"github.com/capbus/gocap/transport"
	"github.com/capbus/gocap/transport/memqueue"
)

// hangingSender is a transport whose Send never returns for a topic, whatever its context
// says, until release is closed.
type hangingSender struct {
	*memqueue.Queue

	topic   string // "": every topic
	release chan struct{}
	hung    atomic.Int32
}

func (d *hangingSender) Send(ctx context.Context, msgs []*transport.Message) []error {
	if d.topic == "" || msgs[0].Topic == d.topic {
		d.hung.Add(1)
		<-d.release
		errs := make([]error, len(msgs))
		for i := range errs {
			errs[i] = transport.ErrUnavailable
		}
		return errs
	}
	return d.Queue.Send(ctx, msgs)
}

// slow is a transport that takes a while to send.
type slow struct {
	*memqueue.Queue

	wait time.Duration
}

func (s slow) Send(ctx context.Context, msgs []*transport.Message) []error {
	testrig.Pause(s.wait)
	return s.Queue.Send(ctx, msgs)
}

// slowStore returns a storage whose Due, Glance and Settle take a while.
func slowStore(s storage.Storage, wait time.Duration) storage.Storage {
	return faultstore.Wrap(s, faultstore.Hooks{Before: func(_ context.Context, c faultstore.Call) error {
		if c.Method == "Due" || c.Method == "Glance" || c.Method == "Settle" {
			testrig.Pause(wait)
		}
		return nil
	}})
}

// hang blocks calls while it is on, whatever their context, until release is closed.
type hang struct {
	on      atomic.Bool
	release chan struct{}
}

func newHang() *hang { return &hang{release: make(chan struct{})} }

func (h *hang) wait() {
	if h.on.Load() {
		<-h.release
	}
}

// before returns a hook that blocks the given methods.
func (h *hang) before(methods ...string) func(context.Context, faultstore.Call) error {
	return func(_ context.Context, c faultstore.Call) error {
		if slices.Contains(methods, c.Method) {
			h.wait()
		}
		return nil
	}
}

// polls returns hooks that block the polls of a table, but not the reads by id.
func (h *hang) polls(box storage.Box) faultstore.Hooks {
	return faultstore.Hooks{Due: func(ctx context.Context, m faultstore.Member, q storage.Query) (testrig.Records, time.Duration, error) {
		if m.Instance.Box == box && len(q.IDs) == 0 {
			h.wait()
		}
		return m.Due(ctx, q)
	}}
}

// logTo logs warnings and errors.
func logTo(b *testrig.LockedBuffer) *slog.Logger {
	return slog.New(slog.NewTextHandler(b, &slog.HandlerOptions{Level: slog.LevelWarn}))
}
