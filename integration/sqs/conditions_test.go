package sqs

import (
	"net/http"
	"slices"
	"strings"
	"testing"
	"time"

	"github.com/capbus/gocap/cap"
	"github.com/capbus/gocap/integration/internal/awssim"
	"github.com/capbus/gocap/integration/internal/harness"
	"github.com/capbus/gocap/internal/testkit/testwait"
	"github.com/capbus/gocap/operator"
	"github.com/capbus/gocap/storage/memstore"
	"github.com/capbus/gocap/subscribe"
	"github.com/capbus/gocap/transport"
)

func TestOutageCostsNoAttempt(t *testing.T) {
	t.Parallel()
	a := fullTier(t)
	a.cfg.AWS.RetryMaxAttempts = 1
	bus, seen := harness.Listen(t, a.open(), "a")
	a.Intercept(func(*awssim.Request) *awssim.Response {
		return &awssim.Response{Status: http.StatusServiceUnavailable, Body: []byte("<html>")}
	})
	want := harness.PublishRange(t, bus, "a", 0, 5)
	testwait.Eventually(t, "Health reports the outage", func() bool { return !bus.Health(t.Context()).BrokerAway.IsZero() })
	a.Intercept(nil)
	seen.WaitFor(t, want)
	testwait.Eventually(t, "Health is OK", func() bool { return bus.Health(t.Context()).OK })
	op, err := bus.Operator()
	harness.Must(t, err)
	page, err := op.List(t.Context(), operator.Filter{Box: operator.Published}, operator.Page{Limit: 100})
	harness.Must(t, err)
	for _, m := range page.Messages {
		if m.Attempts > 0 {
			t.Errorf("message %s has %d failed attempts", m.ID, m.Attempts)
		}
	}
}

func TestRollingRestartKeepsOrderAcrossTopics(t *testing.T) {
	t.Parallel()
	a := fullTier(t)
	a.cfg.Topic, a.cfg.Lease, a.cfg.RefreshInterval = "all", 3*time.Second, time.Hour
	store := memstore.New(memstore.Config{})
	var seen harness.Journal
	buses := make([]*cap.Bus, 2)
	for i := range buses {
		buses[i] = harness.StartBus(t, store, a.open(), harness.WithSubscriptions(harness.Subscribe("order.*", seen.Handle, subscribe.Ordered())))
	}
	var want []string
	for _, bus := range buses {
		for _, topic := range slices.Repeat([]string{"order.placed", "order.paid"}, 8) {
			want = append(want, cap.NewID())
			harness.Must(t, bus.Publish(t.Context(), cap.NoTx, topic, want[len(want)-1], cap.WithKey("k")))
		}
		seen.Wait(t, len(want)-12)
		harness.Stop(t, bus)
		harness.Start(t, bus)
	}
	seen.WaitFor(t, want)
	if got := seen.Entries(); !slices.Equal(got, want) {
		t.Errorf("handled %q, want %q", got, want)
	}
}

// A FIFO queue refuses to delete a message whose lease has ended, and holds back the rest of its key.
func TestDeletionSlowerThanLease(t *testing.T) {
	t.Parallel()
	a := fullTier(t)
	a.cfg.Lease, a.cfg.RefreshInterval = time.Second, time.Hour
	a.Intercept(func(r *awssim.Request) *awssim.Response {
		if len(r.SQS.Entries) > 0 {
			time.Sleep(1200 * time.Millisecond)
		}
		return rawDelivery(r)
	})
	bus, seen := harness.Listen(t, a.open(), "a", subscribe.Ordered())
	var want []string
	for range 11 {
		want = append(want, cap.NewID())
		harness.Must(t, bus.Publish(t.Context(), cap.NoTx, "a", want[len(want)-1], cap.WithKey("k")))
	}
	seen.WaitFor(t, want)
}

// Each request is within its timeout, but the three that find a queue together are not.
func TestReceiverStartsOnSlowServer(t *testing.T) {
	t.Parallel()
	a := fullTier(t)
	a.cfg.RefreshInterval = time.Hour
	a.Intercept(rawDelivery)
	harness.Must(t, a.declare("g", "a"))
	harness.Must(t, send(t, a.open(), "a", ""))
	a.Intercept(func(r *awssim.Request) *awssim.Response {
		if strings.HasPrefix(r.Action, "sqs:Get") || r.Action == "sqs:ListQueueTags" {
			time.Sleep(3400 * time.Millisecond)
		}
		return nil
	})
	next(t, a.receive("g", "a"))
}

func TestLargestMessageArrives(t *testing.T) {
	t.Parallel()
	a := fullTier(t)
	bus, seen := harness.Listen(t, a.open(), "a")
	body := []byte(`"large"` + strings.Repeat(" ", a.open().Traits().MaxMessage-7))
	publish := func() error { return bus.Publish(t.Context(), cap.NoTx, "a", body, cap.WithCodec(transport.Bytes)) }
	wantError(t, publish(), "with its headers")
	for publish() != nil {
		body = body[:len(body)-1]
	}
	seen.WaitFor(t, []string{"large"})
}

// A message waits in the outbox for its first subscription, and in the queue for a paused group.
func TestLateAndPausedGroup(t *testing.T) {
	t.Parallel()
	a := fullTier(t)
	a.cfg.Lease = 3 * time.Second
	publisher := harness.StartBus(t, memstore.New(memstore.Config{}), a.open(), harness.WithSubscriptions(), harness.WithQuickRetry)
	want := harness.PublishRange(t, publisher, "a", 0, 1)
	bus, seen := harness.Listen(t, a.open(), "a")
	seen.WaitFor(t, want)
	harness.Must(t, bus.Pause("g"))
	testwait.Eventually(t, "the receiver ends", func() bool { return bus.Health(t.Context()).Groups[0].Receivers == 0 })
	if send(t, a.open().ForVersion("v2"), "a", "other version") == nil {
		t.Error("another version has the same topic")
	}
	harness.Must(t, send(t, a.open(), "a", "paused"))
	harness.Must(t, bus.Resume("g"))
	seen.WaitFor(t, []string{"paused"})
}
