//go:build pulsar

package brokers

import (
	"context"
	"errors"
	"net/http"
	"sync"
	"sync/atomic"
	"testing"
	"time"

	"github.com/capbus/gocap/integration/internal/harness"
	"github.com/capbus/gocap/internal/testkit/testwait"
	"github.com/capbus/gocap/transport"
	"github.com/capbus/gocap/transport/pulsar"
)

// keepReceiving calls Receive again after each error, as a bus does. It returns those errors.
func keepReceiving(t *testing.T, tr adapter, deliver func(transport.Delivery), topics ...string) *harness.Journal {
	t.Helper()
	var failures harness.Journal
	var running sync.WaitGroup
	t.Cleanup(running.Wait)
	running.Go(func() {
		for t.Context().Err() == nil {
			err := tr.Receive(t.Context(), transport.Source{Group: "g.v1", Topics: topics, Window: 4}, func(_ context.Context, batch []transport.Delivery) {
				for _, d := range batch {
					deliver(d)
				}
			})
			if err != nil {
				failures.Add(err.Error())
				time.Sleep(5 * refresh)
			}
		}
	})
	return &failures
}

// A consumer that reconnects would create the subscription again, and so hide the loss.
func TestPulsarReportsADeletionUnderAReceiver(t *testing.T) {
	t.Parallel()
	for name, path := range map[string]string{"subscription": "order.placed/subscription/g.v1", "topic": "order.placed"} {
		t.Run(name, func(t *testing.T) {
			t.Parallel()
			s := newPulsarSpace(t)
			tr := s.open(nil, pulsar.Config{})
			var held harness.Journal
			keepReceiving(t, tr, func(d transport.Delivery) { held.Add(d.Message().ID) }, "order.placed")
			send(t, tr, "order.placed", "lost")
			held.Wait(t, 1)
			tr.Audit(t.Context()) // the next inspection is too late
			s.onTopic(http.MethodDelete, path+"?force=true", "")
			wantLoss(t, tr, "subscription g.v1 of topic order.placed was deleted")
		})
	}
}

func TestPulsarConfirmsNothingAfterAnUnsubscribe(t *testing.T) {
	t.Parallel()
	for shared, path := range map[string]string{
		"":             "order.placed/subscription/g.v1",
		"order.placed": "order.placed/subscription/g.v1",
		"all":          "gocap--.patterns.all/subscription/g.v1,order.placed",
	} {
		t.Run("topic="+shared, func(t *testing.T) {
			t.Parallel()
			s := newPulsarSpace(t)
			tr := s.open(nil, pulsar.Config{Topic: shared})
			declare(t, tr, "g", "order.placed")
			send(t, tr, "order.placed", "deleted")
			s.onTopic(http.MethodDelete, path, "")
			time.Sleep(time.Second) // what is sent until then goes with the backlog
			wantSendError(t, tr, "order.placed", transport.ErrUnroutable, "no subscription")
		})
	}
}

// The client closes its connection whenever the broker says that a topic has ended.
func TestPulsarTerminatedTopicLeavesOthersAlone(t *testing.T) {
	t.Parallel()
	s := newPulsarSpace(t)
	tr := s.open(nil, pulsar.Config{RefreshInterval: 5 * refresh})
	var seen harness.Journal
	declare(t, tr, "g", "ended", "open")
	send(t, tr, "ended", "last")
	s.onTopic(http.MethodPost, "ended/terminate", "")
	s.onTopic(http.MethodPut, "ended/unload", "")
	failures := keepReceiving(t, tr, func(d transport.Delivery) {
		seen.Add(d.Message().Topic)
		_ = d.Ack()
	}, "ended", "open")
	testwait.Eventually(t, "the last message arrives", func() bool { return seen.Count("ended") > 0 })
	s.onTopic(http.MethodPut, "ended/unload", "")
	testwait.Eventually(t, "the receiver keeps running", func() bool {
		before, received := len(failures.Entries()), seen.Count("open")
		send(t, tr, "open", "next")
		time.Sleep(3 * time.Second)
		return len(failures.Entries()) == before && seen.Count("open") > received
	})
	wantSendError(t, tr, "ended", transport.ErrBusy, "terminated")

	s.onTopic(http.MethodDelete, "ended?force=true", "")
	before := seen.Count("ended")
	send(t, tr, "ended", "in a new topic")
	testwait.Eventually(t, "the new topic is received", func() bool { return seen.Count("ended") > before })
}

// The broker does not answer the acknowledgements of a consumer that it has dropped, and the
// client attends to nothing else while it waits for one.
func TestPulsarBusyReceiverNoticesAnUnload(t *testing.T) {
	t.Parallel()
	s := newPulsarSpace(t)
	tr := s.open(new(network), pulsar.Config{}) // the proxy's end releases what still waits
	declare(t, tr, "g", "order.placed")
	var received atomic.Int64
	failures := keepReceiving(t, tr, func(d transport.Delivery) {
		received.Add(1)
		_ = d.Ack()
	}, "order.placed")
	for range 4 {
		msgs := make([]*transport.Message, 1000)
		for i := range msgs {
			msgs[i] = newMessage("order.placed", "")
		}
		before := received.Load()
		testwait.Eventually(t, "the messages are sent", func() bool { return errors.Join(tr.Send(t.Context(), msgs)...) == nil })
		testwait.Eventually(t, "the receiver is busy", func() bool { return received.Load() > before })
		ended := len(failures.Entries())
		s.onTopic(http.MethodPut, "order.placed/unload", "")
		testwait.Eventually(t, "the broker's notice ends the receiver, rather than a timeout", func() bool {
			return mentions(failures.Entries()[ended:], "the broker has closed a consumer")
		})
	}
}

// The policy takes the subscription of a stopped group that has caught up.
func TestPulsarNotesTheDeletionOfInactiveTopics(t *testing.T) {
	t.Parallel()
	s := newPulsarSpace(t)
	bus, _ := listen(t, s.open(nil, pulsar.Config{RefreshInterval: 5 * refresh}), "order.placed")
	wantNote(t, bus, "the retention is 0")
	if notes := bus.Health(t.Context()).Notes; mentions(notes, "inactive") {
		t.Errorf("with the default policies, Health notes %q", notes)
	}
	s.set("inactiveTopicPolicies", `{"inactiveTopicDeleteMode":"delete_when_subscriptions_caught_up","maxInactiveDurationSeconds":3600,"deleteWhileInactive":true}`)
	wantNote(t, bus, "an inactive topic is deleted with the subscriptions of stopped groups")
}
