package rabbitmq_test

import (
	"cmp"
	"context"
	"errors"
	"os"
	"strconv"
	"strings"
	"syscall"
	"testing"
	"time"

	"github.com/capbus/gocap/internal/testkit/testenv"
	"github.com/capbus/gocap/internal/testkit/testwait"
	"github.com/capbus/gocap/transport"
	"github.com/capbus/gocap/transport/rabbitmq"
)

// load is how many messages are under way: GOCAP_FAULT_MESSAGES, else n.
func load(t *testing.T, n int) int {
	t.Helper()
	text, set := os.LookupEnv("GOCAP_FAULT_MESSAGES")
	if !set {
		return n
	}
	n, err := strconv.Atoi(text)
	must(t, err)
	return n
}

// onNode returns a transport on a node of the test's own.
func onNode(t *testing.T, n *node, cfg rabbitmq.Config) *rabbitmq.Transport {
	t.Helper()
	cfg.URL = cmp.Or(cfg.URL, n.url())
	tr := rabbitmq.New(cfg)
	must(t, tr.Validate())
	t.Cleanup(func() { _ = tr.Close() })
	return tr
}

// withoutTimers is a Config under which neither a confirm timeout nor a periodic
// declaration can repair a fault.
func withoutTimers(cfg rabbitmq.Config) rabbitmq.Config {
	cfg.ConfirmTimeout, cfg.RefreshInterval = time.Hour, time.Hour
	return cfg
}

// TestFaults breaks a broker while many messages are under way: all arrive, none
// is charged with an attempt, and they move again without
// waiting for a timeout. One node serves all cases, one after another. With
// GOCAP_FAULT_MESSAGES=50000 there are as many in each.
func TestFaults(t *testing.T) {
	t.Parallel()
	testenv.Full(t)
	n := newNode(t, "consumer_timeout = 2000")
	for _, c := range []struct { //nolint:paralleltest // they share one node
		name string
		run  func(t *testing.T, n *node)
	}{
		{"broker absent at start", faultAbsent},
		{"broker restarted", faultRestart(syscall.SIGTERM, rabbitmq.Quorum, rabbitmq.Classic)},
		// On RabbitMQ 3.10, a new single-member quorum queue finds no leader after a kill.
		{"broker killed", faultRestart(syscall.SIGKILL, rabbitmq.Classic)},
		{"connection cut", faultCut},
		{"connections closed by the broker", faultClosed},
		{"exchange deleted", faultExchange},
		{"queue deleted", faultQueue},
		{"channel closed by the broker", faultTimeout},
		{"permissions missing", faultPermissions},
		{"delivery limit in a policy", faultPolicyDeliveryLimit},
		{"memory alarm", faultAlarm},
	} {
		t.Run(c.name, func(t *testing.T) {
			n.t = t
			if n.cmd == nil && c.name != "broker absent at start" {
				n.start()
			}
			c.run(t, n)
		})
	}
}

//nolint:paralleltest // timed tests run alone
func TestTimedResumeAfterBrokerRestart(t *testing.T) {
	testenv.Timed(t)
	n := newNode(t)
	n.start()
	f := newTraffic(t, onNode(t, n, rabbitmq.Config{}))
	f.flood(12000)
	f.untilGot(1000)
	n.signal(syscall.SIGTERM)
	n.boot()
	testenv.WantWithin(t, "resuming", f.resumed(n), 5*time.Second)
	f.complete()
}

func faultAbsent(t *testing.T, n *node) {
	t.Helper()
	tr := onNode(t, n, rabbitmq.Config{})
	f := newTraffic(t, tr)
	wantError(t, tr.Declare(t.Context(), f.source()), transport.ErrUnavailable)
	wantError(t, tr.Check(t.Context()), transport.ErrUnavailable)
	all := load(t, 500)
	f.send(all, 50)
	f.until("a send has failed", func() bool { return f.errs[transport.ErrUnavailable.Error()] > 100 })
	n.boot()
	f.resumed(n)
	f.complete()
}

// faultRestart ends the broker with a signal under load and starts it again.
func faultRestart(signal syscall.Signal, kinds ...rabbitmq.QueueKind) func(*testing.T, *node) {
	return func(t *testing.T, n *node) {
		t.Helper()
		for _, kind := range kinds {
			f := newTraffic(t, onNode(t, n, withoutTimers(rabbitmq.Config{Queue: kind})))
			f.flood(12000)
			f.untilGot(1000)
			n.signal(signal)
			n.boot()
			f.resumed(n)
			f.complete()
			f.stop()
		}
	}
}

func faultCut(t *testing.T, n *node) {
	t.Helper()
	c := testenv.NewHole(t, n.host())
	f := newTraffic(t, onNode(t, n, withoutTimers(rabbitmq.Config{URL: "amqp://guest:guest@" + c.Addr + "/"})))
	f.flood(12000)
	for i := range 5 {
		f.untilGot(1000 * (i + 1))
		cut(c)
		f.resumed(n)
	}
	f.complete()
}

func faultClosed(t *testing.T, n *node) {
	t.Helper()
	f := newTraffic(t, onNode(t, n, withoutTimers(rabbitmq.Config{})))
	f.flood(18000)
	f.untilGot(1000)
	n.ctl("close_all_connections", "test")
	f.resumed(n)
	f.complete()
}

// faultExchange has the broker close the channels that publish (404), and removes the
// bindings.
func faultExchange(t *testing.T, n *node) {
	t.Helper()
	tr := onNode(t, n, rabbitmq.Config{RefreshInterval: 300 * time.Millisecond})
	f := newTraffic(t, tr)
	f.flood(12000)
	r := rawDial(t, n.url())
	defer r.close()
	for i := range 4 {
		f.untilGot(500 * (i + 1))
		r.deleteExchange(rabbitmq.DefaultExchange)
		if version, _ := r.conn.Properties["version"].(string); strings.HasPrefix(version, "4.") {
			// It may have kept a binding that does not route. One that is made anew does.
			testwait.Eventually(t, "the exchange is there again", func() bool { return r.hasExchange(rabbitmq.DefaultExchange) })
			_ = tr.Unbind(t.Context(), f.group, f.topic)
		}
		f.resumed(n)
	}
	f.complete()
}

// faultQueue deletes the queue between two waves: what is in a queue goes with it.
func faultQueue(t *testing.T, n *node) {
	t.Helper()
	for _, kind := range []rabbitmq.QueueKind{rabbitmq.Quorum, rabbitmq.Classic} {
		f := newTraffic(t, onNode(t, n, withoutTimers(rabbitmq.Config{Queue: kind})))
		r := rawDial(t, n.url())
		each := load(t, 6000) / 12
		for range 4 {
			for range 3 {
				f.send(each, 50)
			}
			f.complete()
			r.deleteQueue(f.group)
			f.resumed(n)
			f.complete()
		}
		r.close()
		f.stop()
	}
}

// faultTimeout has the broker close a channel that consumes, because its delivery
// was not answered for too long. Others go on. RabbitMQ 4.3 ends the consumer alone, as
// for a queue that was deleted, so what has come is still delivered.
func faultTimeout(t *testing.T, n *node) {
	t.Helper()
	tr := onNode(t, n, rabbitmq.Config{})
	f := newTraffic(t, tr)
	ctx, cancel := context.WithTimeout(t.Context(), wait)
	defer cancel()
	src := transport.Source{Group: newName(), Topics: []string{"slow"}, Window: 1}
	must(t, tr.Declare(ctx, src))
	must(t, tr.Send(ctx, []*transport.Message{message("slow", "")})[0])
	all := load(t, 2000)
	f.send(all, 20)
	var late transport.Delivery
	err := tr.Receive(ctx, src, func(dctx context.Context, batch []transport.Delivery) {
		late = batch[0]
		select {
		case <-dctx.Done(): // the end of the channel reaches whoever stores the batch
		case <-time.After(6 * time.Second):
		}
	})
	if ctx.Err() != nil || !errors.Is(err, transport.ErrUnavailable) {
		t.Errorf("receive: %v, want ErrUnavailable with the broker's cause", err)
	}
	if err := late.Ack(); err == nil {
		t.Error("an ack after the channel was closed is no error")
	}
	again, stop := context.WithCancel(ctx)
	defer stop()
	for again.Err() == nil { // the broker may be too quick once more
		err = tr.Receive(again, src, func(_ context.Context, batch []transport.Delivery) {
			if err := batch[0].Ack(); err != nil {
				t.Error(err)
			}
			stop()
		})
	}
	if err != nil || ctx.Err() != nil {
		t.Errorf("it did not come again: %v, %v", err, ctx.Err())
	}
	f.complete()
}

func faultAlarm(t *testing.T, n *node) {
	t.Helper()
	tr := onNode(t, n, rabbitmq.Config{})
	f := newTraffic(t, tr)
	f.flood(12000)
	f.untilGot(1000)
	n.ctl("set_vm_memory_high_watermark", "absolute", "1")
	f.flood(12000)
	f.until("sends fail because the broker blocks", func() bool { return f.errs[transport.ErrUnavailable.Error()] > 200 })
	wantError(t, tr.Check(t.Context()), transport.ErrUnavailable)
	m := &transport.Message{ID: newID(), Topic: f.topic, Body: make([]byte, 8<<20)}
	ctx, cancel := context.WithTimeout(t.Context(), time.Second)
	defer cancel()
	wantError(t, testwait.Call(t, "a large send", func() error { return tr.Send(ctx, []*transport.Message{m, m, m})[0] }), transport.ErrUnavailable)
	blocked := onNode(t, n, withoutTimers(rabbitmq.Config{}))
	testwait.Call(t, "a send that runs into the alarm", func() []error {
		ctx, cancel := context.WithTimeout(t.Context(), 100*time.Millisecond)
		defer cancel()
		return blocked.Send(ctx, []*transport.Message{message(f.topic+".none", "")})
	})
	_ = testwait.Call(t, "Close during the alarm", blocked.Close)
	n.ctl("set_vm_memory_high_watermark", "0.6")
	f.resumed(n)
	f.complete()
}
