package idempotency_test

import (
	"context"
	"errors"
	"fmt"
	"strings"
	"testing"
	"testing/synctest"
	"time"

	"github.com/capbus/gocap/cap"
	"github.com/capbus/gocap/cap/captest"
	"github.com/capbus/gocap/idempotency"
	"github.com/capbus/gocap/idempotency/memtracker"
	"github.com/capbus/gocap/operator"
	"github.com/capbus/gocap/storage"
	"github.com/capbus/gocap/subscribe"
)

func byOrder(t idempotency.Tracker) subscribe.Option {
	return subscribe.With(idempotency.Middleware(t, idempotency.JSONKey(func(p payment) string { return p.Order })))
}

func nothing(context.Context, cap.Tx) error { return nil }

func allowUnroutable(o *cap.Options) { o.AllowUnroutable = true }

// wantRefused expects n messages that have failed permanently in their first attempt.
func wantRefused(t *testing.T, bus *cap.Bus, n int, remedy string) {
	t.Helper()
	rows := received(t, bus)
	if len(rows) != n {
		t.Errorf("%d messages were received, want %d", len(rows), n)
	}
	for _, m := range rows {
		if m.State != operator.Failed || m.Attempts != 1 || !strings.Contains(m.LastError, remedy) {
			t.Errorf("%v after %d attempts: %s", m.State, m.Attempts, m.LastError)
		}
	}
}

func TestTheInboxTransactionIsRefusedBehindATrackerOutsideIt(t *testing.T) {
	t.Parallel()
	for name, use := range map[string]func(context.Context) error{
		"Publish": func(ctx context.Context) error { return cap.Publish(ctx, nil, "charged", 1) },
		"JoinTx":  func(ctx context.Context) error { return cap.BusFromContext(ctx).JoinTx(ctx, nothing) },
		"Handle": func(ctx context.Context) error {
			_, err := storage.TxFromContext(ctx)
			return err
		},
	} {
		for _, kind := range []string{"single", "SharedTx", "batch", "in the handler", "passed on"} {
			t.Run(name+"/"+kind, func(t *testing.T) {
				t.Parallel()
				synctest.Test(t, func(t *testing.T) { testRefusalInOnce(t, kind, use) })
			})
		}
	}
}

// The handler ignores the refusal, and must still neither succeed nor use up its key.
func testRefusalInOnce(t *testing.T, kind string, use func(context.Context) error) {
	t.Helper()
	var mails counter
	fixed := make(chan struct{})
	handle := func(ctx context.Context, p payment) error {
		select {
		case <-fixed:
		default:
			_ = use(ctx)
		}
		return mails.handle(ctx, p)
	}
	tracker := memtracker.New(memtracker.Config{})
	direct := func(ctx context.Context, p payment) error {
		return tracker.Once(ctx, p.Order, func(ctx context.Context) error { return handle(ctx, p) })
	}
	bus := captest.NewWith(t, allowUnroutable, map[string]subscribe.Subscription{
		"single":         subscribe.To("paid", handle, byOrder(tracker)),
		"SharedTx":       subscribe.To("paid", handle, byOrder(tracker), subscribe.SharedTx(4)),
		"batch":          subscribe.ToBatch("paid", each(handle), byOrder(tracker), subscribe.Batch(4, time.Second)),
		"in the handler": subscribe.To("paid", direct),
		"passed on": subscribe.To("paid", func(ctx context.Context, p payment) error {
			tx, err := cap.TxFromContext(ctx)
			if err != nil {
				return err
			}
			return direct(cap.ContextWithTx(ctx, tx), p)
		}),
	}[kind])
	orders := []string{"a", "b", "c"}
	wantMails := func(n int) {
		t.Helper()
		time.Sleep(time.Minute)
		for _, order := range orders {
			if got := mails.of(order); got != n {
				t.Errorf("%d mails for %s, want %d", got, order, n)
			}
		}
	}
	for _, order := range orders {
		publish(t, bus, payment{order})
	}
	wantMails(1)
	wantRefused(t, bus, len(orders), "Config.Tx")
	close(fixed)
	op, err := bus.Operator()
	if err == nil {
		_, err = op.RetryMatching(t.Context(), operator.Filter{Box: operator.Received}, operator.Bulk{})
	}
	if err != nil {
		t.Fatal(err)
	}
	wantMails(2)
}

func each(handle func(context.Context, payment) error) func(context.Context, []payment) error {
	return func(ctx context.Context, batch []payment) (err error) {
		for _, p := range batch {
			err = errors.Join(err, handle(ctx, p))
		}
		return err
	}
}

func TestAReplyIsRefusedBehindATrackerOutsideTheTransaction(t *testing.T) {
	t.Parallel()
	var calls counter
	reply := func(ctx context.Context, p payment) (int, error) { return 1, calls.handle(ctx, p) }
	bus := captest.NewWith(t, allowUnroutable, subscribe.Reply("paid", reply, byOrder(memtracker.New(memtracker.Config{}))))
	if err := bus.Publish(t.Context(), cap.NoTx, "paid", payment{"7"}, cap.WithReplyTo("answer")); err != nil {
		t.Fatal(err)
	}
	captest.Drain(t, bus)
	wantRefused(t, bus, 1, "Config.Tx")
	if n := calls.of("7"); n != 0 {
		t.Errorf("the handler was called %d times", n)
	}
}

// The key keeps a retry from repeating such a transaction.
func TestASeparateTransactionIsAllowedBehindATracker(t *testing.T) {
	t.Parallel()
	bus := captest.NewWith(t, allowUnroutable, subscribe.To("paid", func(ctx context.Context, p payment) error {
		return errors.Join(
			cap.BusFromContext(ctx).InTx(ctx, func(ctx context.Context, _ cap.Tx) error { return cap.Publish(ctx, nil, "charged", p) }),
			cap.Publish(ctx, cap.NoTx, "charged", p),
			cap.Publish(cap.ContextWithTx(ctx, cap.NoTx), nil, "charged", p))
	}, subscribe.With(lossy(1)), byOrder(memtracker.New(memtracker.Config{}))))
	publish(t, bus, payment{"7"})
	captest.Drain(t, bus)
	if got := fmt.Sprint(captest.Published[payment](t, bus, "charged")); got != "[{7} {7} {7}]" {
		t.Errorf("published %s", got)
	}
}
