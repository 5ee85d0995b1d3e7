package brokers

import (
	"bytes"
	"context"
	"net"
	"strings"
	"sync/atomic"
	"testing"
	"time"

	natsgo "github.com/nats-io/nats.go"
	"github.com/nats-io/nats.go/jetstream"

	"github.com/capbus/gocap/integration/internal/harness"
	"github.com/capbus/gocap/internal/testkit/testwait"
	"github.com/capbus/gocap/transport"
	"github.com/capbus/gocap/transport/nats"
)

// writeFilter dials connections that send what the function returns for each write.
type writeFilter func(p []byte) []byte

func (f writeFilter) Dial(kind, addr string) (net.Conn, error) {
	conn, err := new(network).Dial(kind, addr)
	return &filteredConn{conn, f}, err
}

type filteredConn struct {
	net.Conn

	filter writeFilter
}

func (c *filteredConn) Write(p []byte) (int, error) {
	_, err := c.Conn.Write(c.filter(p))
	return len(p), err
}

// dialing returns another instance of the group, which connects through a dialer.
func (g *natsGroup) dialing(dialer natsgo.CustomDialer) adapter {
	cfg := g.cfg
	cfg.Options = []natsgo.Option{natsgo.SetCustomDialer(dialer)}
	return closing(g.t, nats.New(cfg))
}

// The server counts a consumer's pending messages some time after it has stored them.
func TestNATSOverlappingTopicSkipsNoUnreadMessageOnAStreamOfOthers(t *testing.T) {
	t.Parallel()
	for known, added := range map[string]string{"order.placed": "order.#", "*.placed": "order.*", "#.placed": "order.placed"} {
		t.Run(added, func(t *testing.T) {
			t.Parallel()
			cfg, js := natsConfig(t)
			_, err := js.CreateStream(t.Context(), jetstream.StreamConfig{Name: "gocap", Subjects: []string{"gocap.>"}})
			harness.Must(t, err)
			g := newNATSGroup(t, cfg, true)
			declare(t, g.sender, "g", known)
			send(t, g.sender, "order.paid", "handled elsewhere")
			send(t, g.sender, "order.placed", "unread")
			// Without the field, the client reads 0.
			declare(t, g.dialing(rewriter{`"num_pending"`, `"not_counted"`}), "g", known)

			declare(t, g.sender, "g", known, added)
			declare(t, g.sender, "g", "other") // the next pass keeps the distinction
			stop := g.start(known, added)
			send(t, g.sender, "order.placed", "later")
			g.seen.WaitFor(t, []string{"later"})
			g.want("unread", "later")
			stop()

			declare(t, g.sender, "g", "another")
			g.start(known, added)
			send(t, g.sender, "order.placed", "last")
			g.want("unread", "later", "last")
		})
	}
}

// A cluster does not answer the deletion of a consumer that has no leader yet, or the creation of one that
// another instance deletes meanwhile.
func TestNATSAddedTopicOutlastsAnUnansweredChangeOfTheConsumer(t *testing.T) {
	t.Parallel()
	for name, request := range map[string]string{"deletion": consumerDeletion, "creation": consumerWrite} {
		t.Run(name, func(t *testing.T) {
			t.Parallel()
			cfg, _ := natsConfig(t)
			g := newNATSGroup(t, cfg, false)
			declare(t, g.sender, "g", "a")
			send(t, g.sender, "b", "stored")
			declare(t, g.dialing(writeFilter(func(p []byte) []byte {
				if bytes.Contains(p, []byte(request)) {
					return bytes.ReplaceAll(p, []byte(natsgo.InboxPrefix), []byte("ignored."))
				}
				return p
			})), "g", "b")
			g.start("a", "b")
			g.want("stored")
		})
	}
}

// A cluster does not answer the read of a key while the new bucket has no leader.
func TestNATSDeclareOutlastsAnUnansweredReadOfAKey(t *testing.T) {
	t.Parallel()
	cfg, _ := natsConfig(t)
	g := newNATSGroup(t, cfg, false)
	var dropped atomic.Bool
	declare(t, g.dialing(writeFilter(func(p []byte) []byte {
		if bytes.Contains(p, []byte(`"last_by_subj"`)) && !dropped.Swap(true) {
			return bytes.ReplaceAll(p, []byte(natsgo.InboxPrefix), []byte("ignored."))
		}
		return p
	})), "g", "a")
	if !dropped.Load() {
		t.Error("the instance has read no key")
	}
}

// firstMessageSearch is part of the request for a topic's first message.
const firstMessageSearch = `"next_by_subj"`

// On a slow link, a running instance saves its position during every search.
func TestNATSAddedTopicIsSavedBesideFrequentCheckpoints(t *testing.T) {
	t.Parallel()
	cfg, js := natsConfig(t)
	cfg.Stream = "shop"
	g := newNATSGroup(t, cfg, false)
	declare(t, g.sender, "g", "a")
	send(t, g.sender, "b", "stored")
	saved := savedGroupState(t, js)
	declare(t, g.dialing(writeFilter(func(p []byte) []byte {
		if bytes.Contains(p, []byte(firstMessageSearch)) {
			if _, err := js.Publish(t.Context(), saved.Subject, saved.Data); err != nil {
				t.Error(err)
			}
		}
		return p
	})), "g", "b")
	g.start("a", "b")
	g.want("stored")
}

// With a round trip for each of some hundred topics, a slow link would exceed the deadline.
func TestNATSAddedTopicsAreSearchedTogether(t *testing.T) {
	t.Parallel()
	cfg, _ := natsConfig(t)
	g := newNATSGroup(t, cfg, true)
	declare(t, g.sender, "g", "a")
	send(t, g.sender, "c", "first")
	send(t, g.sender, "b", "second")
	var held []byte
	declare(t, g.dialing(writeFilter(func(p []byte) (sent []byte) {
		held = append(held, p...)
		if bytes.Count(held, []byte(firstMessageSearch)) != 1 {
			sent, held = held, nil
		}
		return sent
	})), "g", "b", "c")
	g.start("a", "b", "c")
	g.want("first", "second")
}

// A receiver with a full window has no open pull, so the server does not tell it of the deletion.
func TestNATSAcknowledgementDoesNotWaitForAReplacedConsumer(t *testing.T) {
	t.Parallel()
	const window = 5
	cfg, _ := natsConfig(t)
	cfg.RefreshInterval = time.Hour
	g := newNATSGroup(t, cfg, false)
	send(t, g.sender, "a", numbered("a", 0, window)...)
	last := make(chan transport.Delivery, 1)
	received := make(chan error, 1)
	go func() {
		var held []transport.Delivery
		received <- g.sender.Receive(t.Context(), transport.Source{Group: "g.v1", Topics: []string{"a"}, Window: window}, func(_ context.Context, batch []transport.Delivery) {
			if held = append(held, batch...); len(held) == window {
				last <- held[window-1]
			}
		})
	}()
	delivery := testwait.Receive(t, "the window is full", last)
	declare(t, closing(t, nats.New(cfg)), "g", "b")
	harness.Must(t, delivery.Ack())
	if err := testwait.Receive(t, "the receiver ends", received); err == nil || !strings.Contains(err.Error(), "replaced its consumer") {
		t.Errorf("Receive returned %v", err)
	}
}

// The group would be held up while it skips them, and an instance of 0.13.0 would handle them.
func TestNATSQuietGroupDoesNotReadOldMessagesOnAStreamOfOthers(t *testing.T) {
	t.Parallel()
	cfg, js := natsConfig(t)
	_, err := js.CreateStream(t.Context(), jetstream.StreamConfig{Name: "gocap", Subjects: []string{"gocap.>"}})
	harness.Must(t, err)
	g := newNATSGroup(t, cfg, true)
	declare(t, g.sender, "g", "a")
	g.movePast(js)
	send(t, g.sender, "b", numbered("handled elsewhere", 0, 10)...)
	declare(t, g.sender, "g", "a") // finds nothing to read
	send(t, g.sender, "b", "b1")
	send(t, g.sender, "a", "a1")
	declare(t, g.sender, "g", "b")
	g.start("a", "b")
	g.want("b1", "a1")
	if n := natsConsumerInfo(t, js).Delivered.Consumer; n != 2 {
		t.Errorf("the consumer has delivered %d messages, want 2", n)
	}
}
