package cli

import (
	"context"
	"errors"
	"slices"
	"strconv"
	"sync/atomic"
	"testing"
	"time"

	"github.com/capbus/gocap/cap"
	"github.com/capbus/gocap/integration/internal/harness"
	"github.com/capbus/gocap/internal/testkit/testenv"
	"github.com/capbus/gocap/internal/testkit/testwait"
	"github.com/capbus/gocap/operator"
	"github.com/capbus/gocap/saga"
	"github.com/capbus/gocap/subscribe"
)

// eachBackend runs a test on each server's storage, and with RabbitMQ.
func eachBackend(t *testing.T, test func(t *testing.T, start func(...subscribe.Subscription) service)) {
	t.Helper()
	for _, kind := range []string{"postgres", "mariadb", "mongodb", "rabbitmq"} {
		t.Run(kind, func(t *testing.T) {
			t.Parallel()
			if kind == "mongodb" { // it takes several times as long as the others
				testenv.Full(t)
			}
			test(t, func(subs ...subscribe.Subscription) service {
				if kind == "rabbitmq" {
					return startOnRabbit(t, harness.NewRabbit(t), subs...)
				}
				return startService(t, kind, newQueue(), subs...)
			})
		})
	}
}

// pause returns once the instance has paused a subscription.
func (s service) pause(name string) output {
	s.t.Helper()
	o := s.run(0, "pause g --subscriber "+name)
	s.waitFor("instances --json", `"paused_subscriptions"`)
	return o
}

// waitForUnfinished waits until the inbox has so many scheduled and retrying messages.
func (s service) waitForUnfinished(n int) {
	s.t.Helper()
	op, err := s.bus.Operator()
	harness.Must(s.t, err)
	testwait.Eventually(s.t, "the inbox has the messages", func() bool {
		time.Sleep(100 * time.Millisecond) // the counts are too costly for a tight loop
		stats, err := op.Stats(s.t.Context())
		return err == nil && slices.ContainsFunc(stats.Groups, func(g operator.GroupStats) bool { return g.Scheduled.Count+g.Retrying.Count == n })
	})
}

func TestWithdrawingBlockedKeysRunsNoneOfTheirMessages(t *testing.T) {
	t.Parallel()
	for _, how := range []string{"give-up", "erase", "give-up by id", "give-up under a breaker"} {
		t.Run(how, func(t *testing.T) {
			t.Parallel()
			if how != "give-up" {
				testenv.Full(t)
			}
			eachBackend(t, func(t *testing.T, start func(...subscribe.Subscription) service) {
				t.Helper()
				var payments harness.Journal
				down := func(context.Context, string) error { return errors.New("down") }
				s := start(harness.Subscribe("placed", down, subscribe.CircuitBreaker(subscribe.BreakerConfig{})), harness.Subscribe("paid", payments.Handle))
				if how != "give-up under a breaker" {
					s.pause("placed").has("with its key: paid")
				}
				orders := 600
				if testenv.IsFull() && how == "give-up" {
					orders = 2000
				}
				var published harness.Journal
				for _, topic := range []string{"placed", "paid"} {
					harness.Concurrently(orders, 16, func(order int) { published.Add(s.publish(topic, "1", cap.WithKey(strconv.Itoa(order)))) })
				}
				ids := published.Entries()
				s.waitForUnfinished(len(ids))
				s.waitFor("keys", "of "+strconv.Itoa(orders)+" blocked keys") // an open breaker shows only with the next report
				switch all := strconv.Itoa(len(ids)); how {
				case "give-up by id":
					s.run(0, "give-up --yes --box received", ids...).has("Gave up " + all)
				case "erase":
					s.run(0, "erase --yes --group g").has("Erased " + all)
				default:
					s.run(0, "give-up --yes --group g --state scheduled,retrying").has("Gave up " + all)
				}
				s.try("resume g --subscriber placed")
				s.publish("paid", "later", cap.WithKey("0"))
				s.waitExactly(&payments, "later")
			})
		})
	}
}

func TestARetriedMessageRunsBeforeAChainOfWaitingSiblings(t *testing.T) {
	t.Parallel()
	for _, how := range []string{"retries", "is paused"} {
		t.Run(how, func(t *testing.T) {
			t.Parallel()
			eachBackend(t, func(t *testing.T, start func(...subscribe.Subscription) service) {
				t.Helper()
				var handled harness.Journal
				var fixed atomic.Bool
				failWith := func(err error) func(context.Context, string) error {
					return func(ctx context.Context, text string) error {
						if !fixed.Load() {
							return err
						}
						return handled.Handle(ctx, text)
					}
				}
				s := start(harness.Subscribe("placed", failWith(subscribe.Reject(errors.New("a bad release")))),
					harness.Subscribe("paid", failWith(subscribe.RetryAfter(time.Hour, errors.New("no such order")))), harness.Subscribe("shipped", handled.Handle))
				if how == "is paused" {
					s.pause("paid")
				}
				placed := s.publish("placed", "placed", cap.WithKey("17"))
				s.publish("paid", "paid", cap.WithKey("17"))
				shipped := s.publish("shipped", "shipped", cap.WithKey("17"))
				s.waitFor("failures", "a bad release")
				s.waitForUnfinished(2)
				if how == "is paused" {
					s.run(0, "keys").has("its subscription is paused")
					s.run(0, "stats --subscriptions").has("the pause of paid")
					s.run(0, "show "+shipped).has("Its key waits for subscription paid, which is paused", "gocap resume g --subscriber paid")
				} else {
					s.waitFor("failures --state retrying", "no such order")
				}
				fixed.Store(true)
				s.run(0, "retry "+placed).has("Retried 1")
				s.try("resume g --subscriber paid")
				s.run(0, "run-now --group g --yes")
				handled.Wait(t, 3)
				if got := handled.Entries(); !slices.Equal(got, []string{"placed", "paid", "shipped"}) {
					t.Errorf("the handlers got %v", got)
				}
			})
		})
	}
}

func TestPausingAParticipantWarnsOfTimeouts(t *testing.T) {
	t.Parallel()
	s := startService(t, "sqlite", newQueue(), saga.Participant("stock.reserve", new(harness.Journal).Handle, subscribe.Group("g")))
	s.run(0, "pause g --subscriber stock.reserve").has("will time out", "compensated: stock.reserve")
	s.run(0, "pause g").has("will time out", "compensated: stock.reserve")
}
