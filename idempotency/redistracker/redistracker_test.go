package redistracker_test

import (
	"cmp"
	"context"
	"crypto/rand"
	"errors"
	"strings"
	"testing"
	"time"

	"github.com/redis/go-redis/v9"

	"github.com/capbus/gocap/idempotency"
	"github.com/capbus/gocap/idempotency/redistracker"
	"github.com/capbus/gocap/idempotency/trackertest"
	"github.com/capbus/gocap/internal/testkit/leaktest"
	"github.com/capbus/gocap/internal/testkit/testenv"
	"github.com/capbus/gocap/internal/testkit/testwait"
)

func TestMain(m *testing.M) { leaktest.Main(m) }

// shared returns a client of the shared server and a prefix that is cleaned up.
func shared(tb testing.TB) (*redis.Client, redistracker.Config) {
	tb.Helper()
	client := connect(tb, testenv.Redis(tb))
	prefix := "gocap-test:" + rand.Text() + ":"
	tb.Cleanup(func() {
		ctx, cancel := context.WithTimeout(context.WithoutCancel(tb.Context()), time.Minute)
		defer cancel()
		keys, err := client.Keys(ctx, prefix+"*").Result()
		if err == nil && len(keys) > 0 {
			err = client.Del(ctx, keys...).Err()
		}
		if err != nil {
			tb.Error(err)
		}
	})
	return client, redistracker.Config{Prefix: prefix}
}

func connect(tb testing.TB, address string) *redis.Client {
	tb.Helper()
	opts, err := redis.ParseURL(address)
	must(tb, err)
	opts.DialTimeout, opts.ReadTimeout = testwait.Timeout, cmp.Or(opts.ReadTimeout, testwait.Timeout)
	client := redis.NewClient(opts)
	tb.Cleanup(func() {
		must(tb, client.Close())
	})
	return client
}

func TestConformance(t *testing.T) {
	t.Parallel()
	client, cfg := shared(t)
	trackertest.Run(t, func(testing.TB) idempotency.Tracker { return redistracker.New(client, cfg) })
}

func nothing(context.Context) error { return nil }

func TestKeyIsNewAgainAfterRetention(t *testing.T) {
	t.Parallel()
	client, cfg := shared(t)
	cfg.Retention = 50 * time.Millisecond
	tracker := redistracker.New(client, cfg)
	for name, mark := range map[string]func(key string) error{
		"marked": func(key string) error { return tracker.MarkAsProcessed(t.Context(), key) },
		"once":   func(key string) error { return tracker.Once(t.Context(), key, nothing) },
	} {
		must(t, mark(name))
		testwait.Eventually(t, "a key of "+name+" is forgotten", func() bool {
			done, err := tracker.HasProcessed(t.Context(), name)
			return !done && err == nil
		})
	}
}

// What a process that died has claimed is in progress until its claim ends.
func TestDeadProcessHoldsItsKeyForItsClaim(t *testing.T) {
	t.Parallel()
	client, cfg := shared(t)
	live := redistracker.New(client, cfg)
	cfg.Claim = time.Hour
	dead := redistracker.New(noRelease{client}, cfg)
	start := time.Now()
	if err := dead.Once(t.Context(), "a", nothing); err == nil {
		t.Fatal("the end was not recorded, and Once returned nil")
	} else if !strings.Contains(err.Error(), "fn succeeded but") {
		t.Fatalf("error %v does not say that fn has succeeded", err)
	}
	if err := live.Once(t.Context(), "a", nothing); !errors.Is(err, idempotency.ErrInProgress) {
		t.Fatalf("got %v, want ErrInProgress", err)
	}
	keys, err := client.Keys(t.Context(), cfg.Prefix+"*").Result()
	if err != nil || len(keys) != 1 {
		t.Fatalf("keys %q, error %v", keys, err)
	}
	left, err := client.PTTL(t.Context(), keys[0]).Result()
	if err != nil || left > cfg.Claim || left < cfg.Claim-time.Since(start)-time.Second {
		t.Errorf("the claim ends in %v, error %v; want %v", left, err, cfg.Claim)
	}
	must(t, client.PExpire(t.Context(), keys[0], time.Millisecond).Err())
	testwait.Eventually(t, "the claim ends", func() bool {
		err = live.Once(t.Context(), "a", nothing)
		return !errors.Is(err, idempotency.ErrInProgress)
	})
	must(t, err)
}

// noRelease cannot end a claim.
type noRelease struct{ redis.UniversalClient }

var errGone = errors.New("gone")

func (noRelease) Eval(ctx context.Context, _ string, _ []string, _ ...any) *redis.Cmd {
	c := redis.NewCmd(ctx)
	c.SetErr(errGone)
	return c
}

func TestContextOfFnEndsBeforeItsClaim(t *testing.T) {
	t.Parallel()
	client, cfg := shared(t)
	err := redistracker.New(client, cfg).Once(t.Context(), "a", func(ctx context.Context) error {
		keys, err := client.Keys(ctx, cfg.Prefix+"*").Result()
		if err != nil || len(keys) != 1 {
			return errors.Join(err, errors.New("not one key"))
		}
		asked := time.Now()
		left, err := client.PTTL(ctx, keys[0]).Result()
		if end, ok := ctx.Deadline(); !ok || !end.Before(asked.Add(left)) {
			t.Errorf("the context ends in %v, the claim in %v", time.Until(end), left)
		}
		return err
	})
	if err != nil {
		t.Error(err)
	}
}

func TestSlowFnIsCancelled(t *testing.T) {
	t.Parallel()
	client, cfg := shared(t)
	next := redistracker.New(client, cfg)
	var err error
	for claim, ran := 300*time.Millisecond, false; !ran && claim < testwait.Timeout; claim *= 2 { // fn does not start if the claim is confirmed late
		cfg.Claim = claim
		err = redistracker.New(client, cfg).Once(t.Context(), "a", func(ctx context.Context) error {
			ran = true
			<-ctx.Done()
			return context.Cause(ctx)
		})
	}
	if !errors.Is(err, context.DeadlineExceeded) || !strings.Contains(err.Error(), "Config.Claim") {
		t.Errorf("error %v", err)
	}
	must(t, next.Once(t.Context(), "a", nothing))
}

// A claim that was lost meanwhile is no success: another may have the key.
func TestLostClaimIsAnError(t *testing.T) {
	t.Parallel()
	client, cfg := shared(t)
	tracker := redistracker.New(client, cfg)
	err := tracker.Once(t.Context(), "a", func(ctx context.Context) error {
		keys, err := client.Keys(ctx, cfg.Prefix+"*").Result()
		if err != nil || len(keys) != 1 {
			return errors.Join(err, errors.New("not one key"))
		}
		return client.Set(ctx, keys[0], "claim:of another", time.Minute).Err()
	})
	if err == nil || !strings.Contains(err.Error(), "claim of the key was lost") {
		t.Errorf("error %v", err)
	}
	if err := tracker.Once(t.Context(), "a", nothing); !errors.Is(err, idempotency.ErrInProgress) {
		t.Errorf("the other's claim is gone: %v", err)
	}
}

// The client repeats a command when the connection breaks before the answer.
func TestRepeatedCommandIsNotMistakenForAnotherClaim(t *testing.T) {
	t.Parallel()
	client, cfg := shared(t)
	tracker := redistracker.New(repeating{client}, cfg)
	runs := 0
	for range 2 {
		if err := tracker.Once(t.Context(), "a", func(context.Context) error { runs++; return nil }); err != nil {
			t.Fatal(err)
		}
	}
	if runs != 1 {
		t.Errorf("%d runs, want 1", runs)
	}
}

// repeating sends everything twice, and returns the second answer.
type repeating struct{ redis.UniversalClient }

func (r repeating) SetNX(ctx context.Context, key string, value any, d time.Duration) *redis.BoolCmd {
	r.UniversalClient.SetNX(ctx, key, value, d)
	return r.UniversalClient.SetNX(ctx, key, value, d)
}

func (r repeating) Eval(ctx context.Context, script string, keys []string, args ...any) *redis.Cmd {
	r.UniversalClient.Eval(ctx, script, keys, args...)
	return r.UniversalClient.Eval(ctx, script, keys, args...)
}

// A claim whose answer is lost has no owner: the next try does not wait for its end.
func TestUnansweredClaimIsReleased(t *testing.T) {
	t.Parallel()
	client, cfg := shared(t)
	if err := redistracker.New(mute{client}, cfg).Once(t.Context(), "a", nothing); !errors.Is(err, errLost) {
		t.Fatal(err)
	}
	must(t, redistracker.New(client, cfg).Once(t.Context(), "a", nothing))
}

var errLost = errors.New("the answer was lost")

// mute claims, and has no answer.
type mute struct{ redis.UniversalClient }

func (m mute) SetNX(ctx context.Context, key string, value any, d time.Duration) *redis.BoolCmd {
	cmd := m.UniversalClient.SetNX(ctx, key, value, d)
	cmd.SetErr(errLost)
	return cmd
}

func TestNothingRunsWhileRedisIsUnavailable(t *testing.T) {
	t.Parallel()
	testenv.Full(t)
	server := testenv.StartRedis(t)
	client := connect(t, server.DSN)
	tracker := redistracker.New(client, redistracker.Config{})
	must(t, tracker.Once(t.Context(), "a", nothing))
	must(t, server.Kill())
	_, has := tracker.HasProcessed(t.Context(), "a")
	once := tracker.Once(t.Context(), "b", func(context.Context) error { t.Error("fn ran"); return nil })
	for _, err := range []error{has, once, tracker.MarkAsProcessed(t.Context(), "c")} {
		if err == nil || errors.Is(err, idempotency.ErrInProgress) {
			t.Errorf("without a server: error %v", err)
		}
	}
	must(t, server.Restart(t.Context()))
	// The client remembers for a second that it could not connect.
	testwait.Eventually(t, "the client has the server again", func() bool { return client.Ping(t.Context()).Err() == nil })
	if done, err := tracker.HasProcessed(t.Context(), "a"); !done || err != nil {
		t.Errorf("after the restart: done %v, %v", done, err)
	}
	must(t, tracker.Once(t.Context(), "b", nothing))
}

func TestBadSettingsAreReported(t *testing.T) {
	t.Parallel()
	client := connect(t, testenv.Redis(t))
	for want, tracker := range map[string]*redistracker.Tracker{
		"the client is nil":       redistracker.New(nil, redistracker.Config{}),
		"Config.Claim is -1s":     redistracker.New(client, redistracker.Config{Claim: -time.Second}),
		"Config.Claim is 9ms":     redistracker.New(client, redistracker.Config{Claim: 9 * time.Millisecond}),
		"Config.Retention is 1µs": redistracker.New(client, redistracker.Config{Retention: time.Microsecond}),
	} {
		_, has := tracker.HasProcessed(t.Context(), "a")
		once := tracker.Once(t.Context(), "a", func(context.Context) error { t.Error("fn ran"); return nil })
		for _, err := range []error{tracker.Validate(), has, once, tracker.MarkAsProcessed(t.Context(), "a")} {
			if err == nil || !strings.Contains(err.Error(), want) {
				t.Errorf("error %v does not say %q", err, want)
			}
		}
	}
}

func must(tb testing.TB, err error) {
	tb.Helper()
	if err != nil {
		tb.Fatal(err)
	}
}
