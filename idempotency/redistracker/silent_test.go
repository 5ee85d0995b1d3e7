package redistracker_test

import (
	"context"
	"errors"
	"net/url"
	"testing"
	"testing/synctest"
	"time"

	"github.com/redis/go-redis/v9"

	"github.com/capbus/gocap/idempotency/redistracker"
	"github.com/capbus/gocap/internal/testkit/testenv"
	"github.com/capbus/gocap/internal/testkit/testwait"
)

func TestSilentRedisDoesNotOutlastTheContext(t *testing.T) {
	t.Parallel()
	address, err := url.Parse(testenv.Redis(t))
	must(t, err)
	_, cfg := shared(t)
	hole := testenv.NewHole(t, address.Host)
	address.Host, address.RawQuery = hole.Addr, "read_timeout=1h"
	tracker := redistracker.New(connect(t, address.String()), cfg)
	for _, c := range interruptedCalls(tracker, hole.Swallow) {
		if testwait.Call(t, c.name, func() error { return c.call(t.Context()) }) == nil {
			t.Errorf("%s succeeded without a reply", c.name)
		}
	}
}

func TestSilentRedisDelaysACallByTheGracePeriod(t *testing.T) {
	t.Parallel()
	synctest.Test(t, func(t *testing.T) {
		client := &hanging{until: t.Context().Done()}
		for _, c := range interruptedCalls(redistracker.New(client, redistracker.Config{}), func() { client.silent = true }) {
			began := time.Now()
			if err, took := c.call(t.Context()), time.Since(began); err == nil || took > time.Second {
				t.Errorf("%s returned %v after %v", c.name, err, took)
			}
		}
	})
}

type namedCall struct {
	name string
	call func(context.Context) error
}

// interruptedCalls returns calls whose context ends while Redis is silent. The first one
// calls silence.
func interruptedCalls(tracker *redistracker.Tracker, silence func()) []namedCall {
	brief := func(call func(context.Context) error) func(context.Context) error {
		return func(ctx context.Context) error {
			ctx, cancel := context.WithTimeout(ctx, 20*time.Millisecond)
			defer cancel()
			return call(ctx)
		}
	}
	return []namedCall{
		{"recording", func(ctx context.Context) error {
			ctx, cancel := context.WithCancel(ctx)
			defer cancel()
			return tracker.Once(ctx, "a", func(context.Context) error { silence(); cancel(); return nil })
		}},
		{"Once", brief(func(ctx context.Context) error { return tracker.Once(ctx, "b", nothing) })},
		{"MarkAsProcessed", brief(func(ctx context.Context) error { return tracker.MarkAsProcessed(ctx, "b") })},
		{"HasProcessed", brief(func(ctx context.Context) error { _, err := tracker.HasProcessed(ctx, "b"); return err })},
	}
}

// hanging grants claims until it is silent. Then it ignores contexts, as a client does by
// default.
type hanging struct {
	redis.UniversalClient

	silent bool
	until  <-chan struct{}
}

func (h *hanging) wait() error {
	if !h.silent {
		return nil
	}
	<-h.until
	return errGone
}

func (h *hanging) SetNX(context.Context, string, any, time.Duration) *redis.BoolCmd {
	return redis.NewBoolResult(true, h.wait())
}

func (h *hanging) Set(context.Context, string, any, time.Duration) *redis.StatusCmd {
	return redis.NewStatusResult("", h.wait())
}

func (h *hanging) Get(context.Context, string) *redis.StringCmd {
	return redis.NewStringResult("", h.wait())
}

func (h *hanging) Eval(context.Context, string, []string, ...any) *redis.Cmd {
	return redis.NewCmdResult(nil, h.wait())
}

// suspended sees the reply to a claim only after the claim has expired.
type suspended struct{ redis.UniversalClient }

func (s suspended) SetNX(ctx context.Context, key string, value any, ttl time.Duration) *redis.BoolCmd {
	reply := s.UniversalClient.SetNX(ctx, key, value, ttl)
	time.Sleep(ttl)
	return reply
}

func TestExpiredClaimStartsNothing(t *testing.T) {
	t.Parallel()
	client, cfg := shared(t)
	cfg.Claim = 20 * time.Millisecond
	err := redistracker.New(suspended{client}, cfg).Once(t.Context(), "a", func(context.Context) error {
		t.Error("fn ran although another instance may hold the key")
		return nil
	})
	if !errors.Is(err, context.DeadlineExceeded) {
		t.Errorf("got %v", err)
	}
}
