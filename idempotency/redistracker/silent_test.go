package redistracker_test

import (
	"context"
	"errors"
	"net/url"
	"testing"
	"time"

	"github.com/redis/go-redis/v9"

	"github.com/capbus/gocap/idempotency/redistracker"
	"github.com/capbus/gocap/internal/testenv"
)

func TestSilentRedisDoesNotOutlastTheContext(t *testing.T) {
	t.Parallel()
	address, err := url.Parse(testenv.Redis(t))
	must(t, err)
	_, cfg := shared(t)
	hole := testenv.NewHole(t, address.Host)
	address.Host, address.RawQuery = hole.Addr, "read_timeout=30s"
	tracker := redistracker.New(connect(t, address.String()), cfg)
	prompt := func(name string, began time.Time, err error) {
		t.Logf("%s: %v", name, time.Since(began))
		if took := time.Since(began); err == nil || took > 4*time.Second {
			t.Errorf("%s returned %v after %v", name, err, took)
		}
	}
	ctx, cancel := context.WithCancel(t.Context())
	defer cancel()
	prompt("recording", time.Now(), tracker.Once(ctx, "a", func(context.Context) error { hole.Swallow(); cancel(); return nil }))
	for name, call := range map[string]func(context.Context) error{
		"Once":            func(ctx context.Context) error { return tracker.Once(ctx, "b", nothing) },
		"MarkAsProcessed": func(ctx context.Context) error { return tracker.MarkAsProcessed(ctx, "b") },
		"HasProcessed":    func(ctx context.Context) error { _, err := tracker.HasProcessed(ctx, "b"); return err },
	} {
		ctx, cancel := context.WithTimeout(t.Context(), 20*time.Millisecond)
		prompt(name, time.Now(), call(ctx))
		cancel()
	}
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
