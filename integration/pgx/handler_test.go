package pgx

import (
	"context"
	"database/sql"
	"errors"
	"fmt"
	"strconv"
	"sync"
	"sync/atomic"
	"testing"
	"time"

	"github.com/jackc/pgx/v5"
	"github.com/jackc/pgx/v5/pgxpool"
	"go.uber.org/fx"

	"github.com/capbus/gocap/cap"
	"github.com/capbus/gocap/integration/internal/harness"
	"github.com/capbus/gocap/internal/testkit/testwait"
	"github.com/capbus/gocap/storage"
	"github.com/capbus/gocap/storage/pgxstore"
	"github.com/capbus/gocap/subscribe"
	"github.com/capbus/gocap/transport/memqueue"
)

func numbers(n int) (ids []string) {
	for i := range n {
		ids = append(ids, strconv.Itoa(i))
	}
	return ids
}

// failOnce fails the first call for the message "7".
type failOnce struct{ failed atomic.Bool }

func (f *failOnce) after(id string, err error) error {
	if id == "7" && !f.failed.Swap(true) {
		return errors.New("failed on purpose")
	}
	return err
}

func TestEveryFormOfHandlerHasOneEffect(t *testing.T) {
	t.Parallel()
	single := func(f *failOnce) func(context.Context, string) error {
		return pgxstore.Handle(func(ctx context.Context, tx pgx.Tx, id string) error { return f.after(id, record(ctx, tx, id)) })
	}
	for name, subscription := range map[string]func(*failOnce) subscribe.Subscription{
		"single": func(f *failOnce) subscribe.Subscription { return harness.Subscribe("t", single(f)) },
		"shared": func(f *failOnce) subscribe.Subscription {
			return harness.Subscribe("t", single(f), subscribe.SharedTx(2))
		},
		"batch": func(f *failOnce) subscribe.Subscription {
			return subscribe.ToBatch("t", pgxstore.Handle(func(ctx context.Context, tx pgx.Tx, ids []string) error {
				_, err := tx.CopyFrom(ctx, pgx.Identifier{"effects"}, []string{"id"}, pgx.CopyFromSlice(len(ids), func(i int) ([]any, error) { return []any{ids[i]}, nil }))
				for _, id := range ids {
					err = f.after(id, err)
				}
				return err
			}), subscribe.Group("g"), subscribe.Batch(2, time.Millisecond))
		},
	} {
		t.Run(name, func(t *testing.T) {
			t.Parallel()
			s, ids := newService(t), numbers(30)
			s.publish(t, s.start(t, harness.WithSubscriptions(subscription(new(failOnce)))), "t", ids)
			s.wantEffects(t, len(ids), ids)
		})
	}
}

func TestKeepingOnlyIDs(t *testing.T) {
	t.Parallel()
	s, ids := newService(t), numbers(3)
	bus := s.start(t, harness.WithSubscriptions(harness.Subscribe("t", pgxstore.Handle(record))), func(o *cap.Options) { o.KeepOnlyIDsFor = time.Hour })
	s.publish(t, bus, "t", ids)
	s.wantEffects(t, len(ids), ids)
	if n := s.count(t, "cap_received WHERE octet_length(body) = 0 OR body = '"+storage.ErasedContent+"'"); n != len(ids) {
		t.Errorf("%d of %d rows have lost their body", n, len(ids))
	}
}

func TestPoolOfOneConnection(t *testing.T) {
	t.Parallel()
	s := newService(t, func(c *pgxpool.Config) { c.MaxConns = 1 })
	bus := s.start(t, harness.WithSubscriptions(harness.Subscribe("t", pgxstore.Handle(record))))
	s.publish(t, bus, "t", numbers(10))
	s.wantEffects(t, 10, numbers(10))
}

func TestRepliesAndPublishesCommitWithTheSuccess(t *testing.T) {
	t.Parallel()
	s, f := newService(t), new(failOnce)
	var bus *cap.Bus
	bus = s.start(t, harness.WithSubscriptions(
		subscribe.Reply("ask", func(ctx context.Context, id string) (string, error) {
			return "reply " + id, pgxstore.Handle(func(ctx context.Context, tx pgx.Tx, id string) error {
				return f.after(id, errors.Join(record(ctx, tx, id), bus.Publish(ctx, nil, "told", "event "+id)))
			})(ctx, id)
		}, subscribe.Group("g")),
		harness.Subscribe("told", pgxstore.Handle(record))))
	s.publish(t, bus, "ask", []string{"7"}, cap.WithReplyTo("told"))
	s.wantEffects(t, 3, []string{"7", "reply 7", "event 7"})
	if n := s.count(t, "cap_published"); n != 3 {
		t.Errorf("%d messages", n)
	}
}

func TestPanicAndTimeoutRollBack(t *testing.T) {
	t.Parallel()
	s := newService(t)
	var calls atomic.Int64
	bus := s.start(t, harness.WithSubscriptions(harness.Subscribe("t", pgxstore.Handle(func(ctx context.Context, tx pgx.Tx, id string) error {
		if err := record(ctx, tx, id); err != nil {
			return err
		}
		switch calls.Add(1) {
		case 1:
			_, _ = tx.Query(ctx, `SELECT 1`) //nolint:sqlclosecheck // the panic leaves them open
			panic("on purpose")
		case 2: // it ignores the timeout
			_, _ = tx.Exec(context.WithoutCancel(ctx), `SELECT pg_sleep(3600)`)
		}
		return nil
	}), subscribe.Timeout(time.Second))))
	s.publish(t, bus, "t", []string{"1"})
	s.wantEffects(t, 1, []string{"1"})
	if n := s.count(t, "cap_received WHERE retries >= 2"); n != 1 {
		t.Error("the panic and the timeout are not both counted")
	}
}

// Both handlers read the table before either writes, so one must be repeated.
func TestSerializationFailureCostsNoAttempt(t *testing.T) {
	t.Parallel()
	s := newService(t)
	var read sync.WaitGroup
	var calls atomic.Int64
	read.Add(2)
	bus := s.start(t, harness.WithSubscriptions(harness.Subscribe("t", pgxstore.Handle(func(ctx context.Context, tx pgx.Tx, _ string) error {
		var n int
		err := tx.QueryRow(ctx, `SELECT count(*) FROM effects`).Scan(&n)
		if calls.Add(1) <= 2 {
			read.Done()
			read.Wait()
		}
		return errors.Join(err, record(ctx, tx, fmt.Sprint(n)))
	}), subscribe.Isolation(sql.LevelSerializable))))
	s.publish(t, bus, "t", numbers(2))
	s.wantEffects(t, 2, numbers(2))
	if n := s.count(t, "cap_received WHERE retries > 0"); n != 0 || calls.Load() < 3 {
		t.Errorf("%d calls, %d messages with a counted attempt", calls.Load(), n)
	}
}

func TestCancelCommitsWithItsTransaction(t *testing.T) {
	t.Parallel()
	s, no := newService(t), errors.New("no")
	bus := s.start(t)
	for name, inTx := range map[string]func(func(context.Context) error) error{
		"InTx": func(f func(context.Context) error) error {
			return bus.InTx(t.Context(), func(ctx context.Context, _ cap.Tx) error { return f(ctx) })
		},
		"BeginFunc": func(f func(context.Context) error) error {
			return pgx.BeginFunc(t.Context(), s.pool, func(tx pgx.Tx) error { return f(cap.ContextWithTx(t.Context(), tx)) })
		},
	} {
		id := cap.NewID()
		s.publish(t, bus, "t", []string{"1"}, cap.WithID(id), cap.WithDelay(time.Hour))
		for result, left := range []int{1, 0} {
			want := []error{no, nil}[result]
			err := inTx(func(ctx context.Context) error { harness.Must(t, bus.Cancel(ctx, id)); return want })
			if n := s.count(t, "cap_published"); !errors.Is(err, want) || n != left {
				t.Errorf("%s returning %v: %d messages, %v", name, want, n, err)
			}
		}
	}
}

func TestLeaseOutlastsAnExhaustedPool(t *testing.T) {
	t.Parallel()
	s := newService(t)
	bus := s.start(t, harness.WithSubscriptions(harness.Subscribe("t", pgxstore.Handle(record))), harness.WithShortLease)
	var taken []*pgxpool.Conn
	for range s.pool.Config().MaxConns {
		c, err := s.pool.Acquire(t.Context())
		harness.Must(t, err)
		defer c.Release()
		taken = append(taken, c)
	}
	var since time.Time
	harness.Must(t, taken[0].QueryRow(t.Context(), `SELECT clock_timestamp()`).Scan(&since))
	testwait.Eventually(t, "both leases are renewed", func() bool {
		var n int
		harness.Must(t, taken[0].QueryRow(t.Context(), `SELECT count(*) FROM cap_instances WHERE beat_at > $1`, since).Scan(&n))
		return n == 2
	})
	for _, c := range taken {
		c.Release()
	}
	s.publish(t, bus, "t", numbers(1))
	s.wantEffects(t, 1, numbers(1))
}

func TestWithFx(t *testing.T) {
	t.Parallel()
	s := newService(t)
	var bus *cap.Bus
	app := fx.New(fx.NopLogger, fx.Supply(s.pool, cap.Options{Registry: &subscribe.Registry{}}),
		cap.ProvideStorage(pgxstore.New, pgxstore.Config{}),
		cap.ProvideTransport(memqueue.New, memqueue.Config{}),
		cap.Handlers(func() subscribe.Subscription { return harness.Subscribe("t", pgxstore.Handle(record)) }),
		fx.Provide(cap.Module), fx.Populate(&bus))
	harness.Must(t, app.Start(t.Context()))
	s.publish(t, bus, "t", numbers(1))
	s.wantEffects(t, 1, numbers(1))
	harness.Stopped(t, app.Stop(t.Context()))
	harness.Must(t, s.pool.Ping(t.Context()))
}
