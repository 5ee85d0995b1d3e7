package rabbitmq_test

import (
	"strings"
	"sync/atomic"
	"testing"
	"time"

	"github.com/capbus/gocap/internal/testkit/testenv"
	"github.com/capbus/gocap/internal/testkit/testwait"
	"github.com/capbus/gocap/transport"
	"github.com/capbus/gocap/transport/rabbitmq"
)

func TestExclusiveConsumerReceivesFromAQueueWithASingleActiveConsumer(t *testing.T) {
	t.Parallel()
	cfg := rabbitmq.Config{Queue: rabbitmq.Classic}
	cfg.AMQP.Consume.Exclusive = true
	tr := open(t, cfg)
	receive(t, tr, transport.Source{Group: newName(), Topics: []string{"a"}, MayOrder: true}).nothing(tr, "a")
}

//nolint:paralleltest // timed tests run alone
func TestTimedLostActiveConsumerIsReplaced(t *testing.T) {
	testenv.Timed(t)
	network, address := proxied(t)
	src := transport.Source{Group: newName(), Topics: []string{"a"}, MayOrder: true, Window: 5}
	tr := open(t, rabbitmq.Config{})
	must(t, tr.Declare(t.Context(), src))
	sendOne(t, tr)
	oldest := hold(t, open(t, rabbitmq.Config{URL: address}), src)
	testwait.Eventually(t, "the oldest instance receives", func() bool { held, _, _ := oldest.counts(); return held == 1 })
	standby := receive(t, tr, src)
	network.Swallow()
	begun := time.Now()
	standby.nextAcked()
	testenv.WantWithin(t, "the replacement", time.Since(begun), 15*time.Second)
}

// The consumer that the broker keeps for a lost node is played by one that takes no more messages.
func TestWaitForALostActiveConsumerIsReported(t *testing.T) {
	t.Parallel()
	src := transport.Source{Group: newName(), Topics: []string{"a"}, MayOrder: true, Window: 1}
	tr := open(t, rabbitmq.Config{})
	kept := receive(t, tr, src)
	sendOne(t, tr)
	kept.next()

	network, address := proxied(t)
	var reason atomic.Pointer[string]
	src.Waiting = func(why string) func() {
		reason.Store(&why)
		return func() { reason.Store(nil) }
	}
	cfg := rabbitmq.Config{URL: address, RefreshInterval: 100 * time.Millisecond}
	cfg.AMQP.Consume.Consumer = "lost-consumer"
	consuming := network.ForgetAt(cfg.AMQP.Consume.Consumer)
	hold(t, open(t, cfg), src)
	select {
	case <-consuming:
	case <-time.After(wait):
		t.Fatal("the standby does not consume")
	}
	sendOne(t, tr)
	cut(network)
	testwait.Eventually(t, "the wait is reported", func() bool { return reason.Load() != nil })
	if why := *reason.Load(); !strings.Contains(why, src.Group) {
		t.Errorf("the reason is %q", why)
	}
	kept.stop()
	testwait.Eventually(t, "the wait ends", func() bool { return reason.Load() == nil })
}
