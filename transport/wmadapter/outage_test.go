package wmadapter_test

import (
	"context"
	"errors"
	"syscall"
	"testing"
	"testing/synctest"
	"time"

	"github.com/ThreeDotsLabs/watermill/message"

	"github.com/capbus/gocap/transport"
	"github.com/capbus/gocap/transport/wmadapter"
)

var errOpaque = errors.New("an error of the client library")

func oneByOne(c *wmadapter.Config) { c.Publishers, c.BatchSize = 1, 1 }

func TestOutageDuringASendCostsNoAttempt(t *testing.T) {
	t.Parallel()
	for name, down := range map[string]func(call int) bool{
		"begins": func(call int) bool { return call > 2 },
		"ends":   func(call int) bool { return call <= 2 },
	} {
		calls := 0
		tr := over(&foreign{publish: func(string, ...*message.Message) error {
			if calls++; down(calls) {
				return errOpaque
			}
			return nil
		}}, oneByOne)
		for i, err := range tr.Send(t.Context(), many("t", 5)) {
			if failed := name == "begins" && i >= 2; unknown(err) || (err != nil) != failed {
				t.Errorf("the outage %s: message %d: %v", name, i, err)
			}
		}
	}
}

func TestOneTopicThatKeepsFailing(t *testing.T) {
	t.Parallel()
	for name, c := range map[string]struct {
		err     error
		outcome func(error) error
		counted bool
	}{
		"unknown error":             {errOpaque, nil, true},
		"network error":             {syscall.ECONNRESET, nil, false},
		"network error and Outcome": {syscall.ECONNRESET, func(err error) error { return err }, false},
	} {
		tr := over(&foreign{publish: func(topic string, _ ...*message.Message) error {
			if topic == "bad" {
				return c.err
			}
			return nil
		}}, oneByOne, func(cfg *wmadapter.Config) { cfg.Outcome = c.outcome })
		for _, counted := range []bool{false, c.counted} {
			err := tr.Send(t.Context(), []*transport.Message{msg("t", "1"), msg("bad", "2")})[1]
			if unknown(err) != counted || errors.Is(err, transport.ErrBusy) == counted {
				t.Errorf("%s: %v, want counted %t", name, err, counted)
			}
		}
	}
}

func TestReceiveReportsAnOutageThatTheSubscriberHides(t *testing.T) {
	t.Parallel()
	synctest.Test(t, func(t *testing.T) {
		tr := over(&foreign{subscribe: func(context.Context, string) (<-chan *message.Message, error) {
			return make(chan *message.Message), nil
		}}, func(c *wmadapter.Config) { c.Check = func(context.Context) error { return errOpaque } })
		ctx, cancel := context.WithTimeout(t.Context(), time.Minute)
		defer cancel()
		wantError(t, tr.Receive(ctx, transport.Source{Group: "g", Topics: []string{"t"}, Window: 1}, nil), errOpaque, "")
	})
}

// Some clients, such as nats.go in FlushWithContext, refuse a context without a deadline.
func TestIdleReceiverGivesCheckADeadline(t *testing.T) {
	t.Parallel()
	synctest.Test(t, func(t *testing.T) {
		const timeout = 7 * time.Second
		ctx, cancel := context.WithCancel(t.Context())
		defer cancel()
		limit := make(chan time.Duration, 1)
		tr := over(&foreign{subscribe: func(context.Context, string) (<-chan *message.Message, error) {
			return make(chan *message.Message), nil
		}}, func(c *wmadapter.Config) {
			c.SubscribeTimeout = timeout
			c.Check = func(checking context.Context) error {
				deadline, _ := checking.Deadline()
				limit <- time.Until(deadline)
				cancel()
				return nil
			}
		})
		if err := tr.Receive(ctx, transport.Source{Group: "g", Topics: []string{"t"}, Window: 1}, nil); err != nil {
			t.Fatal(err)
		}
		if got := <-limit; got != timeout {
			t.Errorf("the deadline of Check is in %v, want %v", got, timeout)
		}
	})
}

func TestSilentBroker(t *testing.T) {
	t.Parallel()
	synctest.Test(t, func(t *testing.T) {
		hang := func() error { <-t.Context().Done(); return nil }
		tr := over(&foreign{
			publish: func(string, ...*message.Message) error { return hang() },
			subscribe: func(context.Context, string) (<-chan *message.Message, error) {
				return make(chan *message.Message), nil
			},
			close: hang,
		}, func(c *wmadapter.Config) { c.Check = func(context.Context) error { return hang() } })
		src := transport.Source{Group: "g", Topics: []string{"t"}, Window: 1}
		for i, call := range []func(context.Context){
			func(ctx context.Context) { tr.Send(ctx, many("t", 1)) },
			func(ctx context.Context) { _ = tr.Check(ctx) },
			func(ctx context.Context) { _ = tr.Receive(ctx, src, nil) },
			func(context.Context) { _ = tr.Close() }, //nolint:contextcheck // Close takes no context
		} {
			ctx, cancel := context.WithTimeout(t.Context(), time.Millisecond)
			begun := time.Now()
			call(ctx)
			cancel()
			if took := time.Since(begun); took > time.Second {
				t.Errorf("call %d took %v", i, took)
			}
		}
	})
}
