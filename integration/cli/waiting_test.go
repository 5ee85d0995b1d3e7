package cli

import (
	"context"
	"errors"
	"slices"
	"testing"
	"time"

	"github.com/capbus/gocap/cap"
	"github.com/capbus/gocap/integration/internal/harness"
	"github.com/capbus/gocap/internal/testkit/testenv"
	"github.com/capbus/gocap/internal/testkit/testwait"
	"github.com/capbus/gocap/operator"
	"github.com/capbus/gocap/storage"
	"github.com/capbus/gocap/storage/memstore"
	"github.com/capbus/gocap/subscribe"
	"github.com/capbus/gocap/transport"
	"github.com/capbus/gocap/transport/memqueue"
)

func TestEveryReasonForWaiting(t *testing.T) {
	t.Parallel()
	testenv.Full(t)
	t.Run("memory", func(t *testing.T) {
		t.Parallel()
		checkReasons(t, memstore.New(memstore.Config{}), "")
	})
	harness.EachDatabase(t, func(t *testing.T, kind string) {
		t.Helper()
		dsn := harness.NewDSN(t, kind)
		checkReasons(t, harness.OpenAnyStore(t, kind, dsn, 4), dsn)
	})
}

// brokenTopic is a broker that is unavailable for the topic "down", and has no room for the topic "full".
type brokenTopic struct{ *memqueue.Queue }

func (b brokenTopic) Send(ctx context.Context, msgs []*transport.Message) []error {
	if msgs[0].Topic == "down" {
		return slices.Repeat([]error{transport.ErrUnavailable}, len(msgs))
	}
	if msgs[0].Topic == "full" {
		return slices.Repeat([]error{transport.ErrBusy}, len(msgs))
	}
	return b.Queue.Send(ctx, msgs)
}

// stuckService has a subscription for each way of waiting.
type stuckService struct {
	service

	op *operator.Operator
}

func checkReasons(t *testing.T, store storage.Storage, dsn string) {
	t.Helper()
	hanging, release := context.WithCancel(t.Context())
	defer release()
	returns := func(err error) func(context.Context, string) error {
		return func(context.Context, string) error { return err }
	}
	closed := errors.New("the shop is closed")
	s := stuckService{t: t, dsn: dsn}
	s.bus = harness.StartBus(t, store, brokenTopic{newQueue()}, harness.WithSubscriptions(
		harness.Subscribe("hang", func(context.Context, string) error {
			<-hanging.Done()
			return nil
		}, subscribe.Concurrency(1), subscribe.Timeout(time.Hour)),
		harness.Subscribe("retry", returns(subscribe.RetryAfter(time.Hour, closed))),
		harness.Subscribe("snooze", returns(subscribe.Snooze(time.Hour))),
		harness.Subscribe("hold", returns(subscribe.Reject(closed)), subscribe.Ordered(), subscribe.HoldOnFailure()),
		harness.Subscribe("break", returns(subscribe.RetryAfter(time.Hour, closed)), subscribe.CircuitBreaker(subscribe.BreakerConfig{Window: 2})),
	), func(o *cap.Options) {
		o.FailedRetryInterval = time.Hour
		o.FallbackWindow = time.Minute
	})
	var err error
	s.op, err = s.bus.Operator()
	harness.Must(t, err)

	running := s.publish("hang", "1")
	s.wantReasons(operator.Received, running, "Reported by", operator.WaitRunning)
	s.wantReasons(operator.Published, running, "succeeded")
	s.wantReasons(operator.Received, s.publish("hang", "2"), "Backlog: 2", operator.WaitWorker)
	release()

	retrying := s.publish("retry", "1")
	s.wantReasons(operator.Received, retrying, "Last error: ", operator.WaitRetry)
	s.wantReasons(operator.Received, s.publish("snooze", "1"), "postponed until", operator.WaitDelay)
	held := s.publish("hold", "1", cap.WithKey("k"))
	s.publish("hold", "2", cap.WithKey("k"))
	s.wantReasons(operator.Received, held, "gocap retry", operator.WaitHeld)
	s.wantReasons(operator.Received, s.publish("hold", "3", cap.WithKey("k")), "hold "+held+" is held", operator.WaitKey)
	broken := s.publish("break", "1")
	s.wantReasons(operator.Received, broken, "gocap run-now", operator.WaitRetry)
	for range 20 {
		s.publish("break", "more")
	}
	s.wantReasons(operator.Received, broken, "has been open since", operator.WaitRetry, operator.WaitBreaker)
	s.checkPauses(retrying)
	s.checkOutbox()
	s.wantReasons(operator.Received, retrying, "has its subscription", operator.WaitRetry, operator.WaitGroupPaused, operator.WaitSubscriptionPaused, operator.WaitNoInstance)
}

func (s stuckService) checkPauses(retrying string) {
	ctx := s.t.Context()
	harness.Must(s.t, s.bus.Pause("g"))
	s.wantReasons(operator.Received, retrying, "Bus.Pause", operator.WaitRetry, operator.WaitInstancePaused)
	_, err := s.op.As("bob").PauseSubscription(ctx, operator.SubscriptionID{Group: "g", Subscriber: "retry"}, operator.PauseOptions{Reason: "bounces"})
	harness.Must(s.t, err)
	s.wantReasons(operator.Received, retrying, "by bob (bounces). Next step: gocap resume g --subscriber retry", operator.WaitRetry, operator.WaitSubscriptionPaused)
	_, err = s.op.Pause(ctx, "g", operator.PauseOptions{})
	harness.Must(s.t, err)
	s.wantReasons(operator.Received, retrying, "Its group is paused", operator.WaitRetry, operator.WaitGroupPaused, operator.WaitSubscriptionPaused)
}

// checkOutbox ends with the bus stopped.
func (s stuckService) checkOutbox() {
	delayed := s.publish("retry", "1", cap.WithDelay(time.Hour))
	s.wantReasons(operator.Published, delayed, "It is delayed", operator.WaitDelay)
	unroutable := s.publish("nobody", "1", cap.WithKey("u"))
	s.wantReasons(operator.Published, unroutable, "had no subscriber", operator.WaitRetry, operator.WaitUnroutable)
	s.wantReasons(operator.Published, s.publish("retry", "2", cap.WithKey("u")), "nobody "+unroutable, operator.WaitKey)
	s.wantReasons(operator.Published, s.publish("full", "1"), "has not confirmed it", operator.WaitBrokerBusy)
	s.wantReasons(operator.Published, s.publish("down", "1"), "Why it has not finished", operator.WaitBrokerDown)
	harness.Stop(s.t, s.bus)
	s.wantReasons(operator.Published, delayed, "No running instance sends", operator.WaitDelay, operator.WaitNoInstance)
}

// wantReasons waits until a message has exactly these reasons. With a database, it also waits until show prints a text.
func (s stuckService) wantReasons(box operator.Box, messageID, text string, want ...operator.WaitKind) {
	s.t.Helper()
	testwait.Eventually(s.t, "the reasons for: "+text, func() bool {
		s.bus.Wake() // for a new report
		time.Sleep(20 * time.Millisecond)
		m, err := s.op.Read(s.t.Context(), box, messageID)
		if errors.Is(err, operator.ErrNotFound) {
			return false
		}
		harness.Must(s.t, err)
		reasons, err := s.op.WhyWaiting(s.t.Context(), box, m.ID)
		harness.Must(s.t, err)
		return slices.EqualFunc(reasons, want, func(r operator.WaitReason, kind operator.WaitKind) bool { return r.Kind == kind })
	})
	if s.dsn != "" {
		s.waitFor("show "+messageID, text)
	}
}
