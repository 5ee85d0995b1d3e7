package enginetest

import (
	"context"
	"strings"
	"testing"
	"testing/synctest"
	"time"

	"github.com/capbus/gocap/cap"
	"github.com/capbus/gocap/cap/internal/testrig"
	"github.com/capbus/gocap/subscribe"
)

// hangingCall is a bus on which one call ignores its context, while other messages succeed.
type hangingCall struct {
	*testrig.Rig

	id      string
	log     testrig.LockedBuffer
	release chan struct{}
}

func newHangingCall(t *testing.T, timeout time.Duration, opts ...subscribe.Option) *hangingCall {
	t.Helper()
	h := &hangingCall{id: cap.NewID(), release: make(chan struct{})}
	h.Rig = testrig.New(t, cap.Options{Logger: h.log.Logger(), Concurrency: 4, HandlerTimeout: timeout, StallTimeout: time.Minute},
		subscribe.To("job", func(_ context.Context, body string) error {
			if body == "hangs" {
				<-h.release
			}
			return nil
		}, opts...))
	testrig.MustDo(t, h.Publish(t.Context(), cap.NoTx, "job", "the first of a shared transaction"))
	testrig.MustDo(t, h.Publish(t.Context(), cap.NoTx, "job", "hangs", cap.WithID(h.id)))
	h.Started(t)
	return h
}

func (h *hangingCall) succeedFor(t *testing.T, seconds int) {
	t.Helper()
	for range seconds {
		testrig.Elapse(time.Second)
		testrig.MustDo(t, h.Publish(t.Context(), cap.NoTx, "job", "quick"))
	}
}

func TestACallThatOutlivesItsTimeoutIsReported(t *testing.T) {
	t.Parallel()
	for name, opts := range map[string][]subscribe.Option{
		"plain": nil, "SharedTx": {subscribe.SharedTx(8)},
		"Broadcast": {subscribe.Broadcast(func(context.Context) {})},
	} {
		t.Run(name, func(t *testing.T) {
			t.Parallel()
			synctest.Test(t, func(t *testing.T) {
				h := newHangingCall(t, 20*time.Second, opts...)
				h.succeedFor(t, 19)
				if h.log.Has("outlived") {
					t.Errorf("a warning within the timeout:\n%s", &h.log)
				}
				h.succeedFor(t, 11)
				if got := h.Health(t.Context()); !got.OK || !testrig.AnyHas(got.Notes, h.id) || !h.log.Has("WARN", "outlived", h.id) {
					t.Errorf("after the timeout: reasons %q, notes %q, log:\n%s", got.Reasons, got.Notes, &h.log)
				}
				h.succeedFor(t, 49)
				if got := h.Health(t.Context()); testrig.AnyHas(got.Reasons, h.id) {
					t.Errorf("a stall before StallTimeout: %q", got.Reasons)
				}
				h.succeedFor(t, 5)
				if got := h.Health(t.Context()); !testrig.AnyHas(got.Reasons, h.id, "restart") || strings.Count(h.log.String(), "outlived") != 1 {
					t.Errorf("after StallTimeout: reasons %q, log:\n%s", got.Reasons, &h.log)
				}
				close(h.release)
				testrig.Elapse(3 * time.Minute)
				if got := h.Health(t.Context()); !got.OK || testrig.AnyHas(got.Notes, h.id) {
					t.Errorf("after its return: reasons %q, notes %q", got.Reasons, got.Notes)
				}
			})
		})
	}
}

func TestALongCallWithoutATimeoutIsOnlyLogged(t *testing.T) {
	t.Parallel()
	synctest.Test(t, func(t *testing.T) {
		h := newHangingCall(t, 0)
		defer close(h.release)
		h.succeedFor(t, 59)
		if h.log.Has(h.id) {
			t.Errorf("logged before StallTimeout:\n%s", &h.log)
		}
		h.succeedFor(t, 120)
		if got := h.Health(t.Context()); !got.OK || len(got.Notes) > 0 || strings.Count(h.log.String(), h.id) != 1 {
			t.Errorf("reasons %q, notes %q, log:\n%s", got.Reasons, got.Notes, &h.log)
		}
	})
}
