package delivery

import (
	"context"
	"errors"
	"fmt"
	"strings"
	"sync"
	"testing"
	"time"

	"gorm.io/gorm"

	"github.com/capbus/gocap/cap"
	"github.com/capbus/gocap/integration/internal/harness"
	"github.com/capbus/gocap/internal/testkit/testenv"
	"github.com/capbus/gocap/internal/testkit/testwait"
	"github.com/capbus/gocap/operator"
	"github.com/capbus/gocap/subscribe"
	"github.com/capbus/gocap/transport/memqueue"
)

// TestInstanceRetriesOnlyItsOwnSubscriptions: three instances of one group have one subscription
// each, and share broker and tables. Each message is retried on the instance that has its
// handler, and waits untouched while that instance is down.
func TestInstanceRetriesOnlyItsOwnSubscriptions(t *testing.T) {
	t.Parallel()
	testenv.Full(t)
	harness.EachDeployment(t, func(t *testing.T, open harness.StartInstance) {
		t.Helper()
		topics := []string{"a", "b", "c"}
		const lease = 3 * harness.ShortLease // unmatched rows are checked three times per lease
		var done harness.Journal
		run := func(topic string) *harness.Service {
			return open(harness.WithSubscriptions(harness.Subscribe(topic, func(ctx context.Context, id string) error {
				info, _ := cap.InfoFromContext(ctx)
				if info.Message.Topic != topic {
					t.Errorf("the handler of %s got one of %s", topic, info.Message.Topic)
				}
				if info.Attempt < 3 {
					return harness.ErrRollback
				}
				return done.Handle(ctx, topic+id)
			})), func(o *cap.Options) { o.FallbackWindow = lease })
		}
		end := func(s *harness.Service) {
			harness.Stop(t, s.Bus)
			harness.Must(t, s.Store.Close())
		}
		a, b, c := run("a"), run("b"), run("c")
		var want []string
		publish := func(from, to int) {
			for i := from; i < to; i++ {
				for _, topic := range topics {
					want = append(want, topic+fmt.Sprint(i))
					harness.Must(t, a.Bus.Publish(t.Context(), cap.NoTx, topic, fmt.Sprint(i)))
				}
			}
		}
		publish(0, 10)
		done.Wait(t, 30)
		end(b)
		// Mark it as crashed, so that the others inspect its rows.
		harness.Must(t, a.Store.DB().Exec("UPDATE cap_instances SET died = (1 = 1) WHERE ended_at IS NOT NULL").Error)
		publish(10, 20)
		done.Wait(t, 50)
		time.Sleep(lease/3 + time.Second) // rounds of retrying and matching pass
		if n := done.Len(); n != 50 {
			t.Errorf("%d handled while b is down, want 50", n)
		}
		if got := harness.Strings(t, a.Store.DB(), "SELECT DISTINCT concat(status, ' ', retries, ' ', takeovers) FROM cap_received WHERE name = 'b' AND due_at IS NOT NULL"); len(got) != 1 || got[0] != "0 0 0" {
			t.Errorf("rows of b while it is down: %q, want them untouched", got)
		}
		b = run("b")
		done.Wait(t, 60)
		harness.WaitIdle(t, a.Store.DB())
		done.Exactly(t, want)
		if bad := harness.Strings(t, a.Store.DB(), "SELECT concat(name, ' ', status, ' ', retries) FROM cap_received WHERE status <> 2 OR retries <> 2"); len(bad) > 0 {
			t.Errorf("rows %q", bad)
		}
		end(a)
		end(b)
		end(c)
	})
}

// TestHandlerThatOutlastsALeaseRunsOnce: a handler that takes longer than
// a lease runs once though another instance waits for work, and delays no other message.
func TestHandlerThatOutlastsALeaseRunsOnce(t *testing.T) {
	t.Parallel()
	testenv.Full(t)
	harness.EachDeployment(t, func(t *testing.T, open harness.StartInstance) {
		t.Helper()
		var long, quick harness.Journal
		const lease = 4 * harness.ShortLease // long enough for a busy machine
		longRunning := func(o *cap.Options) { o.FallbackWindow = lease }
		subs := harness.WithSubscriptions(harness.Subscribe("long", func(ctx context.Context, id string) error {
			long.Add(id)
			select {
			case <-time.After(lease + 2*time.Second):
				return nil
			case <-ctx.Done():
				return ctx.Err()
			}
		}), harness.Subscribe("quick", quick.Handle))
		one := open(subs, longRunning)
		open(subs, longRunning)
		harness.Must(t, one.Bus.Publish(t.Context(), cap.NoTx, "long", "x"))
		long.Wait(t, 1)
		for i := range 20 {
			harness.Must(t, one.Bus.Publish(t.Context(), cap.NoTx, "quick", fmt.Sprint(i)))
		}
		quick.Wait(t, 20)
		finished := "SELECT count(*) FROM cap_received WHERE name = 'long' AND status = 2"
		testwait.Eventually(t, "the long one has finished", func() bool { return harness.Int(t, one.Store.DB(), finished) == 1 })
		if long.Len() != 1 || quick.Len() != 20 {
			t.Errorf("%d and %d runs, want 1 and 20", long.Len(), quick.Len())
		}
	})
}

// TestInstancesThatStartTogetherHandleABacklogOnce: ten instances start at once before a
// backlog, each with several receivers; every message is handled once.
func TestInstancesThatStartTogetherHandleABacklogOnce(t *testing.T) {
	t.Parallel()
	testenv.Full(t)
	harness.EachKind(t, startTogether)
}

func startTogether(t *testing.T, kind string) {
	t.Helper()
	dsn, q := harness.NewDSN(t, kind), memqueue.New(memqueue.Config{})
	store := harness.OpenStore(t, kind, dsn, 4)
	harness.Must(t, store.Migrate(t.Context()))
	const all = 300
	want := harness.PublishRange(t, harness.NewBus(t, store, q), "t", 0, all)
	var j harness.Journal
	q.Record(10 * all)
	buses := make([]*cap.Bus, 10)
	for i := range buses {
		buses[i] = harness.NewBus(t, harness.OpenStore(t, kind, dsn, 4), q, harness.WithSubscriptions(harness.Subscribe("t", j.Handle)), func(o *cap.Options) {
			o.ConsumerCount, o.Concurrency, o.FallbackWindow = 3, 2, 15*time.Second
		})
	}
	var starts sync.WaitGroup
	for _, bus := range buses {
		starts.Go(func() {
			if err := bus.Start(t.Context()); err != nil {
				t.Error(err)
			}
		})
	}
	starts.Wait()
	harness.WaitIdle(t, store.DB())
	j.Exactly(t, want)
	if n := len(q.Sent()); n != all {
		t.Errorf("%d messages were sent, want %d", n, all)
	}
	for _, bus := range buses {
		harness.Must(t, bus.Stop(t.Context()))
	}
}

func TestShortJobSendsWhatItCommitted(t *testing.T) {
	t.Parallel()
	testenv.Slow(t)
	harness.EachDeployment(t, func(t *testing.T, open harness.StartInstance) {
		t.Helper()
		for i, finish := range []func(*cap.Bus, context.Context) error{(*cap.Bus).Stop, (*cap.Bus).Flush} {
			job := open(harness.WithSubscriptions(harness.Subscribe("t", new(harness.Journal).Handle)), func(o *cap.Options) { o.StopTimeout = testwait.Timeout })
			harness.Must(t, job.Store.DB().Transaction(func(tx *gorm.DB) (err error) {
				for range 5 {
					err = errors.Join(err, job.Bus.Publish(t.Context(), tx, "t", "plain"), job.Bus.Publish(t.Context(), tx, "t", "keyed", cap.WithKey("k")))
				}
				return err
			}))
			harness.Must(t, finish(job.Bus, t.Context()))
			if sent := harness.Int(t, job.Store.DB(), "SELECT count(*) FROM cap_published WHERE status = 2"); sent != 10*(i+1) {
				t.Errorf("%d of %d messages sent", sent, 10*(i+1))
			}
		}
	})
}

func TestMessagesFollowTheirHandlerIntoAnOrder(t *testing.T) {
	t.Parallel()
	testenv.Slow(t)
	harness.EachDeployment(t, func(t *testing.T, open harness.StartInstance) {
		t.Helper()
		var kept, changed harness.Journal
		old := open(harness.WithSubscriptions(harness.Subscribe("#", kept.Handle), harness.Subscribe("order.placed", func(_ context.Context, body string) error {
			if body == "failed" {
				return subscribe.Reject(nil)
			}
			return errors.New("not yet")
		}, subscribe.FailedRetryCount(1e6), subscribe.Ordered())))
		all := []string{"failed", "retrying", "keyed"}
		harness.Must(t, old.Bus.PublishMany(t.Context(), cap.NoTx, cap.Outgoing{Topic: "order.placed", Msg: all[0]}, cap.Outgoing{Topic: "order.placed", Msg: all[1]},
			cap.Outgoing{Topic: "order.placed", Msg: all[2], Opts: []cap.PublishOption{cap.WithKey("k")}}))
		testwait.Eventually(t, "each has had an attempt", func() bool {
			return harness.Int(t, old.Store.DB(), "SELECT count(*) FROM cap_received WHERE status <> 0") == 6
		})
		harness.Stop(t, old.Bus)

		s := open(harness.WithSubscriptions(harness.Subscribe("#", kept.Handle), harness.Subscribe("order.placed", changed.Handle, subscribe.OrderedWith("orders"))))
		changed.Wait(t, 2)
		testwait.Eventually(t, "Health notes the failed message", func() bool {
			return strings.Contains(fmt.Sprint(s.Bus.Health(t.Context()).Notes), "1 received messages have failed permanently")
		})
		op, err := s.Bus.Operator()
		harness.Must(t, err)
		_, err = op.RetryMatching(t.Context(), operator.Filter{Box: operator.Received}, operator.Bulk{})
		harness.Must(t, err)
		testwait.Eventually(t, "only succeeded rows of today's subscriptions are left", func() bool {
			return harness.Int(t, s.Store.DB(), "SELECT count(*) FROM cap_received WHERE status <> 2 OR subscriber = 'order.placed'") == 0
		})
		changed.Exactly(t, all)
		kept.Exactly(t, all)
	})
}

func TestServicesThatShareTablesButNotTheirMemqueueGetEveryMessage(t *testing.T) {
	t.Parallel()
	testenv.Slow(t)
	harness.EachDeployment(t, func(t *testing.T, open harness.StartInstance) {
		t.Helper()
		var orders, mails harness.Journal
		first := open(harness.WithSubscriptions(harness.Subscribe("order", orders.Handle)))
		open(harness.WithSubscriptions(harness.Subscribe("#", mails.Handle, subscribe.Group("mail"))), harness.WithQueue(memqueue.New(memqueue.Config{})))
		harness.Must(t, first.Bus.Publish(t.Context(), cap.NoTx, "order", "1"))
		orders.Wait(t, 1)
		mails.Wait(t, 1)
		orders.Exactly(t, []string{"1"})
		mails.Exactly(t, []string{"1"})
	})
}
