package integration

import (
	"context"
	"errors"
	"fmt"
	"strings"
	"testing"

	"gorm.io/gorm"

	"github.com/capbus/gocap/cap"
	"github.com/capbus/gocap/operator"
	"github.com/capbus/gocap/subscribe"
	"github.com/capbus/gocap/transport/memqueue"
)

func TestAShortJobSendsWhatItCommitted(t *testing.T) {
	t.Parallel()
	eachKind(t, func(t *testing.T, open func(...func(*cap.Options)) *service) {
		t.Helper()
		for i, finish := range []func(*cap.Bus, context.Context) error{(*cap.Bus).Stop, (*cap.Bus).Flush} {
			job := open(serving(inGroup("t", new(journal).handle)), func(o *cap.Options) { o.StopTimeout = patience })
			must(t, job.store.DB().Transaction(func(tx *gorm.DB) (err error) {
				for range 5 {
					err = errors.Join(err, job.bus.Publish(t.Context(), tx, "t", "plain"), job.bus.Publish(t.Context(), tx, "t", "keyed", cap.WithKey("k")))
				}
				return err
			}))
			must(t, finish(job.bus, t.Context()))
			if sent := number(t, job.store.DB(), "SELECT count(*) FROM cap_published WHERE status = 2"); sent != 10*(i+1) {
				t.Errorf("%d of %d messages sent", sent, 10*(i+1))
			}
		}
	})
}

func TestMessagesFollowAChangedSubscription(t *testing.T) {
	t.Parallel()
	eachKind(t, func(t *testing.T, open func(...func(*cap.Options)) *service) {
		t.Helper()
		var kept, changed journal
		old := open(serving(inGroup("#", kept.handle), inGroup("order.placed", func(_ context.Context, body string) error {
			if body == "failed" {
				return subscribe.Reject(nil)
			}
			return errors.New("not yet")
		}, subscribe.FailedRetryCount(1e6), subscribe.Ordered())))
		all := []string{"failed", "retrying", "keyed"}
		must(t, old.bus.PublishMany(t.Context(), cap.NoTx, cap.Outgoing{Topic: "order.placed", Msg: all[0]}, cap.Outgoing{Topic: "order.placed", Msg: all[1]},
			cap.Outgoing{Topic: "order.placed", Msg: all[2], Opts: []cap.PublishOption{cap.WithKey("k")}}))
		eventually(t, "each has had an attempt", func() bool {
			return number(t, old.store.DB(), "SELECT count(*) FROM cap_received WHERE status <> 0") == 6
		})
		ended(t, old.bus)

		s := open(serving(inGroup("#", kept.handle), inGroup("order.*", changed.handle, subscribe.Ordered())))
		changed.wait(t, 2)
		eventually(t, "Health notes the failed message", func() bool {
			return strings.Contains(fmt.Sprint(s.bus.Health(t.Context()).Notes), "1 received messages have failed permanently")
		})
		op, err := s.bus.Operator()
		must(t, err)
		_, err = op.RetryMatching(t.Context(), operator.Filter{Box: operator.Received}, operator.Bulk{})
		must(t, err)
		eventually(t, "only succeeded rows of today's subscriptions are left", func() bool {
			return number(t, s.store.DB(), "SELECT count(*) FROM cap_received WHERE status <> 2 OR subscriber = 'order.placed'") == 0
		})
		changed.exactly(t, all)
		kept.exactly(t, all)
	})
}

func TestServicesThatShareTablesButNotTheirMemqueueAreNoted(t *testing.T) {
	t.Parallel()
	eachKind(t, func(t *testing.T, open func(...func(*cap.Options)) *service) {
		t.Helper()
		first := open(serving(inGroup("order", new(journal).handle)))
		second := open(serving(inGroup("mail", new(journal).handle)), over(memqueue.New(memqueue.Config{})))
		noted := func() bool {
			return strings.Contains(fmt.Sprint(first.bus.Health(t.Context()).Notes), "shares these tables")
		}
		eventually(t, "the other service is noted", noted)
		ended(t, second.bus)
		eventually(t, "the note is gone", func() bool { return !noted() })
	})
}
