package wmadapter_test

import (
	"context"
	"errors"
	"maps"
	"net"
	"runtime"
	"strings"
	"sync"
	"sync/atomic"
	"testing"
	"testing/synctest"
	"time"

	"github.com/ThreeDotsLabs/watermill/message"

	"github.com/capbus/gocap/transport"
	"github.com/capbus/gocap/transport/wmadapter"
)

// foreign is a Publisher and Subscriber that does what a test says.
type foreign struct {
	publish   func(topic string, wms ...*message.Message) error
	subscribe func(ctx context.Context, topic string) (<-chan *message.Message, error)
	close     func() error
}

func (f *foreign) Publish(topic string, wms ...*message.Message) error {
	return f.publish(topic, wms...)
}

func (f *foreign) Subscribe(ctx context.Context, topic string) (<-chan *message.Message, error) {
	return f.subscribe(ctx, topic)
}

func (f *foreign) Close() error {
	if f.close == nil {
		return nil
	}
	return f.close()
}

func over(f *foreign, more ...func(*wmadapter.Config)) *wmadapter.Transport {
	cfg := wmadapter.Config{Publisher: f, AllowLoss: true, Subscriber: func(string) (message.Subscriber, error) { return f, nil }}
	for _, set := range more {
		set(&cfg)
	}
	return wmadapter.New(cfg)
}

func msg(topic, body string) *transport.Message {
	return &transport.Message{ID: body, Topic: topic, Body: []byte(body)}
}

func unknown(err error) bool {
	for _, is := range []error{transport.ErrUnavailable, transport.ErrBusy, transport.ErrUnroutable, transport.ErrRejected} {
		if errors.Is(err, is) {
			return false
		}
	}
	return err != nil
}

// One message that Publish refuses, among others: it alone fails, and because others got
// through, the broker does not count as unavailable.
func TestOneBadMessageFailsAlone(t *testing.T) {
	t.Parallel()
	for name, fault := range map[string]func() error{
		"error":                func() error { return errors.New("no") },
		"panic":                func() error { panic("no") },
		"an error that panics": func() error { return (*net.OpError)(nil) },
		"exit":                 func() error { runtime.Goexit(); return nil },
	} {
		t.Run(name, func(t *testing.T) {
			t.Parallel()
			tr := over(&foreign{publish: func(_ string, wms ...*message.Message) error {
				for _, wm := range wms {
					if string(wm.Payload) == "bad" {
						return fault()
					}
				}
				return nil
			}})
			errs := tr.Send(t.Context(), []*transport.Message{msg("t", "1"), msg("t", "2"), msg("t", "bad"), msg("u", "3")})
			if errs[0] != nil || errs[1] != nil || errs[3] != nil || !unknown(errs[2]) {
				t.Errorf("got %v", errs)
			}
		})
	}
}

func TestErrorsOfPublish(t *testing.T) {
	t.Parallel()
	failed := errors.New("no")
	tr := over(&foreign{publish: func(string, ...*message.Message) error { return failed }})
	if err := tr.Send(t.Context(), many("t", 1))[0]; !errors.Is(err, transport.ErrUnavailable) || !errors.Is(err, failed) {
		t.Errorf("when nothing gets through: %v, want ErrUnavailable", err)
	}
	tr = over(&foreign{publish: func(string, ...*message.Message) error { return failed }}, func(c *wmadapter.Config) {
		c.Outcome = func(error) error { return transport.ErrUnroutable }
		c.Routing = true
	})
	wantError(t, tr.Send(t.Context(), many("t", 1))[0], transport.ErrUnroutable, "")
	tr = over(&foreign{publish: func(string, ...*message.Message) error { return transport.ErrBusy }})
	wantError(t, tr.Send(t.Context(), many("t", 1))[0], transport.ErrBusy, "")
	tr = over(&foreign{publish: func(string, ...*message.Message) error { return nil }}, func(c *wmadapter.Config) { c.MaxTopic, c.MaxMessage = 5, 5 })
	errs := tr.Send(t.Context(), []*transport.Message{msg("t", "123456"), msg("123456", ""), msg("t", "1")})
	if !errors.Is(errs[0], transport.ErrPermanent) || !errors.Is(errs[1], transport.ErrPermanent) || errs[2] != nil {
		t.Errorf("limits: %v", errs)
	}
}

// A Publish that hangs is bounded in time and in number, and so is Close.
func TestHangingCallsAreBounded(t *testing.T) {
	t.Parallel()
	synctest.Test(t, func(t *testing.T) {
		free := make(chan struct{})
		var calls atomic.Int32
		hang := func() error { calls.Add(1); <-free; return nil }
		tr := over(&foreign{
			publish:   func(string, ...*message.Message) error { return hang() },
			subscribe: func(context.Context, string) (<-chan *message.Message, error) { return nil, hang() },
			close:     hang,
		}, func(c *wmadapter.Config) { c.Publishers = 2 })
		began := time.Now()
		for range 2 {
			wantError(t, tr.Send(t.Context(), many("t", 1))[0], transport.ErrUnavailable, "")
		}
		wantError(t, tr.Send(t.Context(), many("t", 1))[0], transport.ErrUnavailable, "")
		if took := time.Since(began); took != 90*time.Second || calls.Load() != 2 {
			t.Errorf("three Sends took %v and %d calls", took, calls.Load())
		}
		wantError(t, tr.Receive(t.Context(), transport.Source{Group: "g", Topics: []string{"t"}, Window: 1}, nil), transport.ErrUnavailable, "")
		if err := tr.Close(); err == nil || !strings.Contains(err.Error(), "did not return in time") {
			t.Errorf("a Close that hangs: %v", err)
		}
		if took := time.Since(began); took != 90*time.Second+30*time.Second+2*800*time.Millisecond {
			t.Errorf("all took %v", took)
		}
		wantError(t, tr.Send(t.Context(), many("t", 1))[0], transport.ErrUnavailable, "")
		close(free)
	})
}

// A subscriber that is made too late is closed.
func TestLateSubscriberIsClosed(t *testing.T) {
	t.Parallel()
	synctest.Test(t, func(t *testing.T) {
		var closed atomic.Int32
		late := &foreign{close: func() error { closed.Add(1); return nil }}
		tr := wmadapter.New(wmadapter.Config{Subscriber: func(string) (message.Subscriber, error) {
			time.Sleep(time.Minute)
			return late, nil
		}})
		wantError(t, tr.Receive(t.Context(), transport.Source{Group: "g", Topics: []string{"t"}, Window: 1}, nil), transport.ErrUnavailable, "")
		time.Sleep(time.Minute)
		synctest.Wait()
		if closed.Load() != 1 {
			t.Errorf("it was closed %d times", closed.Load())
		}
	})
}

// Phantoms are acked and dropped; a message without an id that has a body is none.
func TestPhantomsAreDropped(t *testing.T) {
	t.Parallel()
	synctest.Test(t, func(t *testing.T) {
		in := make(chan *message.Message, 3)
		phantom, other := message.NewMessage("", nil), message.NewMessage("", message.Payload("x"))
		in <- phantom
		in <- nil
		in <- other
		got, _ := receiveFrom(t, in)
		synctest.Wait()
		if d := <-got; string(d.Message().Body) != "x" || d.Message().Topic != "t" {
			t.Errorf("got %+v", d.Message())
		}
		select {
		case <-phantom.Acked():
		default:
			t.Error("the phantom is not acked; it would block its subscription")
		}
	})
}

// A nack stays here: the subscriber sees none, and the message comes again.
func TestNackIsNotPassedOn(t *testing.T) {
	t.Parallel()
	synctest.Test(t, func(t *testing.T) {
		in := make(chan *message.Message, 1)
		wm := message.NewMessage("1", nil)
		in <- wm
		got, _ := receiveFrom(t, in)
		began := time.Now()
		check(t, (<-got).Nack(time.Minute))
		check(t, (<-got).Ack())
		if time.Since(began) != time.Minute {
			t.Errorf("it came again after %v", time.Since(began))
		}
		select {
		case <-wm.Nacked():
			t.Error("the subscriber saw a nack")
		case <-wm.Acked():
		}
	})
}

// A message that a subscriber reclaims and redelivers stays one delivery, and an ack in
// between counts.
func TestRedeliveredMessageStaysOneDelivery(t *testing.T) {
	t.Parallel()
	synctest.Test(t, func(t *testing.T) {
		in := make(chan *message.Message)
		got, _ := receiveFrom(t, in)
		_, reclaim := offer(t, in, nil)
		d := <-got
		reclaim()
		_, reclaim = offer(t, in, nil)
		reclaim()
		synctest.Wait()
		check(t, d.Ack())
		wm, end := offer(t, in, nil)
		select {
		case <-wm.Acked():
		default:
			t.Error("the ack is forgotten")
		}
		end()
		select {
		case <-got:
			t.Error("it was delivered again")
		default:
		}
	})
}

func TestSubscriptionThatEndsIsALostSource(t *testing.T) {
	t.Parallel()
	synctest.Test(t, func(t *testing.T) {
		in := make(chan *message.Message)
		_, done := receiveFrom(t, in)
		close(in)
		wantError(t, <-done, transport.ErrUnavailable, "")
	})
}

func TestInvalidSourcesAreRefused(t *testing.T) {
	t.Parallel()
	tr := over(&foreign{})
	for saying, src := range map[string]transport.Source{
		"without a group": {Topics: []string{"t"}, Window: 1},
		"has a wildcard":  {Group: "g", Topics: []string{"a.*"}, Window: 1},
		"window is 0":     {Group: "g", Topics: []string{"t"}},
		"ordered group":   {Group: "g", Topics: []string{"t"}, Window: 1, Ordered: true},
		"broker retry":    {Group: "g", Topics: []string{"t"}, Window: 1, Retry: &transport.BrokerRetry{}},
	} {
		if err := tr.Receive(t.Context(), src, nil); err == nil || !strings.Contains(err.Error(), saying) || errors.Is(err, transport.ErrUnavailable) {
			t.Errorf("%s: %v", saying, err)
		}
	}
}

// receiveFrom receives from one subscription until the test ends.
func receiveFrom(t *testing.T, in <-chan *message.Message) (<-chan transport.Delivery, <-chan error) {
	t.Helper()
	tr := over(&foreign{subscribe: func(context.Context, string) (<-chan *message.Message, error) { return in, nil }})
	got, done := make(chan transport.Delivery, 10), make(chan error, 1)
	ctx, stop := context.WithCancel(t.Context())
	var running sync.WaitGroup
	running.Go(func() {
		done <- tr.Receive(ctx, transport.Source{Group: "g", Topics: []string{"t"}, Window: 5}, func(_ context.Context, batch []transport.Delivery) {
			for _, d := range batch {
				got <- d
			}
		})
	})
	t.Cleanup(func() { stop(); running.Wait() })
	return got, done
}

func check(t *testing.T, err error) {
	t.Helper()
	if err != nil {
		t.Error(err)
	}
}

// The message has nothing but one header, which is enough to be delivered.
func TestForeignMessageOnAPattern(t *testing.T) {
	t.Parallel()
	synctest.Test(t, func(t *testing.T) {
		for _, c := range []struct {
			topics []string
			want   string
		}{{[]string{"#"}, "unknown"}, {[]string{"order.*"}, "order.unknown"}, {[]string{"order.*", "user.*"}, "unknown"}} {
			in, wm := make(chan *message.Message, 1), message.NewMessage("", nil)
			wm.Metadata.Set("k", "v")
			in <- wm
			tr := over(&foreign{subscribe: func(context.Context, string) (<-chan *message.Message, error) { return in, nil }},
				func(cfg *wmadapter.Config) { cfg.Wildcards = true })
			ctx, cancel := context.WithTimeout(t.Context(), time.Second)
			got := ""
			check(t, tr.Receive(ctx, transport.Source{Group: "g", Topics: c.topics, Window: 1}, func(_ context.Context, batch []transport.Delivery) {
				got = batch[0].Message().Topic
			}))
			cancel()
			if got != c.want {
				t.Errorf("%v: topic %q, want %q", c.topics, got, c.want)
			}
		}
	})
}

func TestLateAckDoesNotCoverAnotherTopic(t *testing.T) {
	t.Parallel()
	synctest.Test(t, func(t *testing.T) {
		in := make(chan *message.Message)
		got, _ := receiveFrom(t, in)
		expired, cancel := context.WithCancel(t.Context())
		cancel()
		for _, topic := range []string{"a", "b"} {
			wm := message.NewMessage("1", nil)
			wm.Metadata.Set(transport.HeaderTopic, topic)
			wm.SetContext(expired)
			in <- wm
			synctest.Wait()
			if len(got) == 0 {
				t.Fatalf("topic %q was not delivered", topic)
			}
			check(t, (<-got).Ack())
		}
	})
}

// offer delivers a message with the UUID "1". Cancelling it ends its ack deadline.
func offer(t *testing.T, in chan<- *message.Message, metadata message.Metadata) (*message.Message, context.CancelFunc) {
	t.Helper()
	wm := message.NewMessage("1", nil)
	maps.Copy(wm.Metadata, metadata)
	ctx, cancel := context.WithCancel(t.Context())
	wm.SetContext(ctx)
	in <- wm
	synctest.Wait()
	return wm, cancel
}

func wantError(t *testing.T, err, target error, text string) {
	t.Helper()
	if !errors.Is(err, target) || !strings.Contains(err.Error(), text) {
		t.Errorf("got %v, want %q with %q", err, target, text)
	}
}
