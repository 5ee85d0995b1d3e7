// Package disturbances tests captest.Disturb with planted mistakes and their corrections.
package disturbances

import (
	"context"
	"errors"
	"os"
	"os/exec"
	"regexp"
	"slices"
	"strings"
	"sync"
	"sync/atomic"
	"testing"
	"time"

	"gorm.io/gorm"

	"github.com/capbus/gocap/cap"
	"github.com/capbus/gocap/cap/captest"
	"github.com/capbus/gocap/integration/internal/harness"
	"github.com/capbus/gocap/saga"
	"github.com/capbus/gocap/storage/gormstore"
	"github.com/capbus/gocap/storage/sqlite"
	"github.com/capbus/gocap/subscribe"
	"github.com/capbus/gocap/transport/memqueue"
)

const mistakeVariable = "GOCAP_TEST_MISTAKE"

// scenario is a user's test of code with or without a mistake.
type scenario struct {
	test  func(t *testing.T, correct bool)
	words []string // in the report of the mistake
}

func scenarios() map[string]scenario {
	return map[string]scenario{
		"no order":       {noOrder, []string{`message 1 of topic "price" (handler "price", group "test") is handled after`, "leave out subscribe.Unordered."}},
		"separate order": {separateOrders, []string{`topic "created"`, "subscribe.OrderedWith"}},
		"siblings":       {siblings, []string{`topic "created"`, "leave out subscribe.Ordered"}},
		"external call":  {externalCall, []string{`runs twice for message 1 of topic "pay"`, "idempotency key"}},
		"publish":        {publishInBatch, []string{"runs twice", "cap.NoTx"}},
		"write":          {write, []string{"runs twice", "ContextDB"}},
		"mongodb":        {mongoWrite, []string{"runs twice", "wrap the handler in mongodb.Handle"}},
		"other group":    {otherGroup, []string{`group "billing") is handled after`, "Groups do not wait"}},
		"blocked write":  {blockedWrite, []string{"writes outside its open inbox transaction"}},

		"siblings per topic":     {siblingsPerTopic, []string{`message 1 of topic "order.placed"`, "With Options.OrderPerTopic"}},
		"pattern per topic":      {patternPerTopic, []string{`message 1 of topic "order.placed"`, "With Options.OrderPerTopic"}},
		"shared order per topic": {sharedOrderPerTopic, []string{`order.placed" (handler`, "With Options.OrderPerTopic"}},
		"fx per topic":           {providedTransportPerTopic, []string{`message 1 of topic "order.placed"`, "With Options.OrderPerTopic"}},
	}
}

func TestCorrectedCodePasses(t *testing.T) {
	t.Parallel()
	for name, s := range scenarios() {
		t.Run(name, func(t *testing.T) {
			t.Parallel()
			needServerOf(t, name)
			captest.Disturb(t, func(t *testing.T) {
				t.Helper()
				s.test(t, os.Getenv(mistakeVariable) != name)
			})
		})
	}
}

// TestMistakesAreFound runs the test above in a child process, with one mistake.
func TestMistakesAreFound(t *testing.T) {
	t.Parallel()
	for name, s := range scenarios() {
		t.Run(name, func(t *testing.T) {
			t.Parallel()
			needServerOf(t, name)
			fail := func(pattern string, env ...string) string {
				child := exec.CommandContext(t.Context(), os.Args[0], "-test.v", "-test.run="+pattern) //nolint:gosec // this test binary
				child.Env = slices.Concat(os.Environ(), env, []string{mistakeVariable + "=" + name})
				out, err := child.CombinedOutput()
				for _, word := range s.words {
					if err == nil || !strings.Contains(string(out), word) {
						t.Fatalf("want a failure with %q, got %v:\n%s", word, err, out)
					}
				}
				return string(out)
			}
			out := fail("TestCorrectedCodePasses/^" + name + "$")
			if name == "blocked write" { // it fails undisturbed
				return
			}
			command := regexp.MustCompile(`(GOCAP_DISTURBANCE=\S+) go test -run '(.*)'`).FindStringSubmatch(out)
			if runs := regexp.MustCompile(`=== RUN .*/test\n`).FindAllString(fail(command[2], command[1]), -1); len(runs) != 2 {
				t.Errorf("the reported command runs %q", runs)
			}
		})
	}
}

func either[T any](correct bool, right, wrong T) T {
	if correct {
		return right
	}
	return wrong
}

func equal[T comparable](t *testing.T, got, want T) {
	t.Helper()
	if got != want {
		t.Errorf("got %v, want %v", got, want)
	}
}

func publish(t *testing.T, bus *cap.Bus, topic string, numbers ...int64) {
	t.Helper()
	for _, n := range numbers {
		harness.Must(t, bus.Publish(t.Context(), cap.NoTx, topic, n, cap.WithKey("k")))
	}
}

// lucky makes the undisturbed run free of races, as it nearly always is for a user.
func lucky(t *testing.T) bool {
	t.Helper()
	return strings.Contains(t.Name(), "undisturbed")
}

func lastWins(t *testing.T, first, second string, order subscribe.Option) {
	t.Helper()
	var last atomic.Int64
	var subs []subscribe.Subscription
	for _, topic := range slices.Compact([]string{first, second}) {
		subs = append(subs, subscribe.To(topic, func(_ context.Context, n int64) error {
			last.Store(n)
			return nil
		}, order))
	}
	bus := captest.New(t, subs...)
	publish(t, bus, first, 1)
	if lucky(t) {
		captest.Drain(t, bus)
	}
	publish(t, bus, second, 2)
	captest.RequireHandled(t, bus)
	equal(t, last.Load(), 2)
}

func noOrder(t *testing.T, correct bool) {
	t.Helper()
	lastWins(t, "price", "price", either(correct, subscribe.Concurrency(1), subscribe.Unordered()))
}

func separateOrders(t *testing.T, correct bool) {
	t.Helper()
	lastWins(t, "created", "deleted", either(correct, subscribe.OrderedWith("product"), subscribe.Ordered()))
}

func siblings(t *testing.T, correct bool) {
	t.Helper()
	lastWins(t, "created", "deleted", either(correct, subscribe.Concurrency(1), subscribe.Ordered()))
}

func externalCall(t *testing.T, correct bool) {
	t.Helper()
	var keys sync.Map
	var paid atomic.Int64
	bus := captest.New(t, subscribe.To("pay", func(ctx context.Context, cents int64) error {
		info, _ := cap.InfoFromContext(ctx)
		if _, known := keys.LoadOrStore(either(correct, info.Message.ID, cap.NewID()), true); !known {
			paid.Add(cents)
		}
		return nil
	}, subscribe.FailedRetryCount(1)))
	publish(t, bus, "pay", 1, 2, 3, 4, 5, 6, 7, 8, 9, 10)
	captest.RequireHandled(t, bus)
	equal(t, paid.Load(), 55)
}

func publishInBatch(t *testing.T, correct bool) {
	t.Helper()
	bus := captest.New(t, subscribe.ToBatch("order", func(ctx context.Context, orders []int64) (err error) {
		for _, n := range orders {
			err = errors.Join(err, cap.Publish(ctx, either(correct, nil, cap.NoTx), "shipped", n))
		}
		return err
	}, subscribe.Batch(3, 5*time.Millisecond)))
	publish(t, bus, "order", 1, 2, 3)
	captest.RequireHandled(t, bus)
	equal(t, len(captest.Published[int64](t, bus, "shipped")), 3)
}

func charges(t *testing.T, busyTimeout time.Duration, handler func(*gormstore.Store) func(context.Context, int64) error) {
	t.Helper()
	store := harness.OpenSQLite(t, ":memory:", func(c *sqlite.Config) { c.BusyTimeout = busyTimeout })
	harness.Must(t, store.DB().Exec("CREATE TABLE charges (n integer)").Error)
	bus := captest.NewWith(t, func(o *cap.Options) { o.Storage = store }, subscribe.To("order", handler(store), subscribe.SharedTx(2)))
	harness.Must(t, bus.PublishMany(t.Context(), cap.NoTx, cap.Outgoing{Topic: "order", Msg: 1}, cap.Outgoing{Topic: "order", Msg: 2}))
	captest.RequireHandled(t, bus)
	equal(t, harness.Int(t, store.DB(), "SELECT count(*) FROM charges"), 2)
}

func write(t *testing.T, correct bool) {
	t.Helper()
	charges(t, time.Minute, func(store *gormstore.Store) func(context.Context, int64) error {
		db := either(correct, store.ContextDB(), store.DB())
		return func(ctx context.Context, n int64) error {
			return db.WithContext(ctx).Exec("INSERT INTO charges VALUES (?)", n).Error
		}
	})
}

func blockedWrite(t *testing.T, correct bool) {
	t.Helper()
	charges(t, either(correct, time.Minute, time.Second), func(store *gormstore.Store) func(context.Context, int64) error {
		return gormstore.Handle(func(_ context.Context, tx *gorm.DB, n int64) error {
			return either(correct, tx, store.DB()).Exec("INSERT INTO charges VALUES (?)", n).Error
		})
	})
}

// otherGroup has two buses. The correct mailer fails until the invoice is there, which must cost it neither its
// only attempt nor open its breaker.
func otherGroup(t *testing.T, correct bool) {
	t.Helper()
	var invoice, mailed atomic.Int64
	billed, bill := context.WithCancel(t.Context())
	defer bill()
	queue := harness.WithQueue(memqueue.New(memqueue.Config{}))
	billing := captest.NewWith(t, queue, subscribe.To("order", func(_ context.Context, n int64) error {
		invoice.Store(n)
		bill()
		return nil
	}, subscribe.Group("billing")))
	mail := captest.NewWith(t, queue, subscribe.To("order", func(context.Context, int64) error {
		if lucky(t) {
			<-billed.Done()
		}
		if correct && invoice.Load() == 0 {
			return errors.New("no invoice yet")
		}
		mailed.Store(invoice.Load())
		return nil
	}, subscribe.Group("mail"), subscribe.FailedRetryCount(1), subscribe.CircuitBreaker(subscribe.BreakerConfig{Window: 1, ProbeInterval: time.Hour})))
	publish(t, billing, "order", 7)
	captest.RequireHandled(t, billing)
	captest.RequireHandled(t, mail)
	equal(t, mailed.Load(), 7)
}

func TestSagasTimersAndPlannedFailures(t *testing.T) {
	t.Parallel()
	runs := 0
	captest.Disturb(t, func(t *testing.T) {
		t.Helper()
		t.Parallel()
		runs++
		same := func(n int) int { return n }
		order := saga.Definition[int]{Name: "order", Steps: []saga.Step[int]{
			{Name: "stock", Action: saga.Send("reserve", same), Compensate: saga.Send("release", same)},
			{Name: "payment", Action: saga.Send("charge", same)},
		}}
		bus := captest.NewWith(t, func(o *cap.Options) { o.Timers = true }, order.Coordinator(),
			saga.Participant("reserve", func(context.Context, int) error { return nil }),
			saga.Participant("charge", func(context.Context, int) error { return saga.Refuse("declined") }),
			saga.Participant("release", func(ctx context.Context, n int) error {
				return cap.Publish(ctx, nil, "remind", n, cap.WithTimer("reminder"), cap.WithDelay(time.Hour))
			}),
			subscribe.To("remind", func(ctx context.Context, _ int) error {
				if info, _ := cap.InfoFromContext(ctx); info.Attempt < 4 {
					return errors.New("planned failure")
				}
				return cap.Publish(ctx, nil, "reminded", 0)
			}))
		_, err := order.Start(t.Context(), bus, cap.NoTx, "1", 1)
		harness.Must(t, err)
		captest.Advance(t, bus, 50*time.Minute)
		equal(t, len(captest.Published[int](t, bus, "reminded")), 0)
		captest.Advance(t, bus, 20*time.Minute)
		captest.RequirePublished[int](t, bus, "reminded")
	})
	equal(t, runs, 1+2*7) // three commands, their replies and the reminder
}

func TestWithoutDrain(t *testing.T) {
	t.Parallel()
	captest.Disturb(t, func(t *testing.T) {
		t.Helper()
		handled := make(chan int64, 2)
		bus := captest.New(t, subscribe.To("order", func(_ context.Context, n int64) error {
			handled <- n
			return nil
		}))
		publish(t, bus, "order", 1)
		equal(t, <-handled, 1)
	})
}
