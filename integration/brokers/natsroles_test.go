package brokers

import (
	"bytes"
	"context"
	"slices"
	"sync"
	"testing"
	"time"

	"github.com/nats-io/nats.go/jetstream"

	"github.com/capbus/gocap/integration/internal/harness"
	"github.com/capbus/gocap/internal/testkit/testwait"
	"github.com/capbus/gocap/transport"
	"github.com/capbus/gocap/transport/nats"
)

// firstRole takes over from CAP with the topic order.placed, and stops once it has had these messages.
func firstRole(t *testing.T, url string, texts ...string) *natsGroup {
	t.Helper()
	g := newNATSGroup(t, nats.Config{URL: url, Stream: "order", Subjects: []string{"order.>"}, AllowLoss: true}, true)
	stop := g.start("order.placed")
	g.want(texts...)
	stop()
	return g
}

// afterCAP returns a group whose first role has replaced CAP and read order.placed. CAP has left paid2 to paid4
// of order.paid unread, and had no consumer for order.shipped.
func afterCAP(t *testing.T) *natsGroup {
	t.Helper()
	url := startNATS(t, nil).ClientURL()
	old := startCAPOnNATS(t, url, "g.v1", "order.placed", "order.paid")
	startCAPOnNATS(t, url, "other.v1", "order.placed", "order.paid", "order.shipped")
	old.publish("order.paid", numbered("paid", 0, 5)...)
	old.publish("order.shipped", "handled elsewhere")
	old.publish("order.placed", "placed")
	old.handle("order.paid", 2)
	old.conn.Close()

	return firstRole(t, url, "placed")
}

// wantThroughNext sends another message of order.placed, and compares what the ordered group has had by then.
func (g *natsGroup) wantThroughNext(next string, earlier ...string) {
	g.t.Helper()
	send(g.t, g.sender, "order.placed", next)
	g.seen.WaitFor(g.t, []string{next})
	want := slices.Concat(earlier, []string{next})
	if got := g.seen.Entries(); !slices.Equal(got, want) {
		g.t.Fatalf("got %q, want %q", got, want)
	}
	g.want(want...)
}

func TestNATSLaterRoleWithAWildcardContinuesWhereCAPStopped(t *testing.T) {
	t.Parallel()
	for _, pattern := range []string{"order.*", "order.#", "*.paid"} {
		t.Run(pattern, func(t *testing.T) {
			t.Parallel()
			g := afterCAP(t)
			g.start(pattern)
			g.wantThroughNext("last", "placed", "paid2", "paid3", "paid4")
		})
	}
}

func TestNATSLaterRoleRepeatsNothingThatCAPHasHandledMeanwhile(t *testing.T) {
	t.Parallel()
	url := startNATS(t, nil).ClientURL()
	old := startCAPOnNATS(t, url, "g.v1", "order.placed", "order.paid")
	old.publish("order.placed", "placed")
	g := firstRole(t, url, "placed")
	old.publish("order.paid", numbered("paid", 0, 5)...)
	old.handle("order.paid", 3)
	old.conn.Close()

	g.start("order.paid")
	g.wantThroughNext("last", "placed", "paid3", "paid4")
}

// The new stream's first message has a sequence that CAP had handled in the old one.
func TestNATSLaterRoleSkipsNothingOfAStreamThatWasCreatedAgain(t *testing.T) {
	t.Parallel()
	url := startNATS(t, nil).ClientURL()
	old := startCAPOnNATS(t, url, "g.v1", "order.placed", "order.paid")
	old.publish("order.placed", "handled by CAP", "placed")
	old.handle("order.placed", 1)
	old.conn.Close()
	g := firstRole(t, url, "placed")

	harness.Must(t, natsClient(t, url).DeleteStream(t.Context(), "order"))
	again := startCAPOnNATS(t, url, "g.v1", "order.placed", "order.paid")
	again.publish("order.placed", "first of the new stream")
	again.conn.Close()
	g.start("order.placed", "order.paid")
	g.wantThroughNext("last", "placed", "first of the new stream")
}

// Another group may have handled the topic since it was removed.
func TestNATSTopicThatIsAddedAgainDoesNotGoBackToCAP(t *testing.T) {
	t.Parallel()
	g := afterCAP(t)
	want := []string{"placed", "paid2", "paid3", "paid4"}
	stop := g.start("order.paid")
	g.want(want...)
	stop()
	harness.Must(t, g.sender.Unbind(t.Context(), "g.v1", "order.paid"))
	send(t, g.sender, "order.paid", "while removed")
	stop = g.start("order.placed")
	g.wantThroughNext("passes it", want...)
	stop()

	g.start("order.paid")
	g.wantThroughNext("last", append(want, "passes it")...)
}

func TestNATSNewTopicSkipsOldMessagesWhileTheGroupHasGoneBack(t *testing.T) {
	t.Parallel()
	g := afterCAP(t)
	declare(t, g.sender, "g", "order.paid")
	g.start("order.shipped")
	g.wantThroughNext("last", "placed", "paid2", "paid3", "paid4")
}

func TestNATSLaterRoleReportsNoLossOfHandledMessages(t *testing.T) {
	t.Parallel()
	url := startNATS(t, nil).ClientURL()
	old := startCAPOnNATS(t, url, "g.v1", "order.placed", "order.paid")
	old.publish("order.placed", "placed")
	old.publish("order.paid", "paid")
	old.publish("order.placed", "passes it")
	old.conn.Close()
	g := firstRole(t, url, "placed", "passes it")

	declare(t, g.sender, "g", "order.paid")
	stream, err := natsClient(t, url).Stream(t.Context(), "order")
	harness.Must(t, err)
	harness.Must(t, stream.Purge(t.Context(), jetstream.WithPurgeSequence(2))) // as max_age does
	declare(t, g.sender, "g", "order.paid")
	if losses := g.sender.Audit(t.Context()).Losses; len(losses) > 0 {
		t.Errorf("reported %q", losses)
	}
	g.start("order.paid")
	g.want("placed", "passes it", "paid")
}

// The third role makes the group go back again while the second is in the middle of CAP's backlog.
func TestNATSBacklogOfAWildcardIsHandledOnceAcrossPasses(t *testing.T) {
	t.Parallel()
	url := startNATS(t, nil).ClientURL()
	old := startCAPOnNATS(t, url, "g.v1", "order.placed", "order.paid.card", "order.shipped")
	old.publish("order.shipped", "shipped")
	old.publish("order.paid.card", "paid0", "paid1")
	old.publish("order.placed", "placed")
	old.conn.Close()
	g := firstRole(t, url, "placed")

	declare(t, g.sender, "g", "order.paid.*")
	stream, err := natsClient(t, url).Stream(t.Context(), "order")
	harness.Must(t, err)
	for info := range stream.ListConsumers(t.Context()).Info() {
		if info.Config.Description != "g.v1" {
			continue
		}
		consumer, err := stream.Consumer(t.Context(), info.Name)
		harness.Must(t, err)
		first, err := consumer.Next(jetstream.FetchMaxWait(testwait.Timeout))
		harness.Must(t, err)
		harness.Must(t, first.DoubleAck(t.Context()))
	}
	g.start("order.shipped")
	g.wantThroughNext("last", "placed", "shipped", "paid1")
}

// The old instance saves its position when it stops, after the new one has gone back.
func TestNATSLossOfAnAddedTopicIsReportedAfterARollout(t *testing.T) {
	t.Parallel()
	cfg, js := natsConfig(t)
	cfg.RefreshInterval = time.Hour
	g := newNATSGroup(t, cfg, false)
	send(t, g.sender, "b", "unread")
	send(t, g.sender, "a", "handled")
	stop := g.start("a")
	g.want("handled")
	stop()

	send(t, g.sender, "a", "held")
	holding := make(chan struct{})
	hold := sync.OnceFunc(func() { close(holding) })
	ctx, cancel := context.WithCancel(t.Context())
	var old sync.WaitGroup
	old.Go(func() {
		_ = g.sender.Receive(ctx, transport.Source{Group: "g.v1", Topics: []string{"a"}, Window: 1}, func(context.Context, []transport.Delivery) { hold() })
	})
	testwait.Receive(t, "the old instance has a message", holding)
	added := closing(t, nats.New(cfg))
	declare(t, added, "g", "b")
	cancel()
	old.Wait()

	stream, err := js.Stream(t.Context(), "gocap")
	harness.Must(t, err)
	harness.Must(t, stream.Purge(t.Context(), jetstream.WithPurgeSubject("gocap.b")))
	declare(t, added, "g", "b")
	if losses := added.Audit(t.Context()).Losses; !harness.Mentions(losses, "a limit or a purge") {
		t.Errorf("reported %q", losses)
	}
}

// Another role begins a pass after the receiver's checkpoint, and before the receiver reads the consumer again.
func TestNATSReceiverSkipsOldMessagesOfAPassThatBeginsAsItStarts(t *testing.T) {
	t.Parallel()
	g := afterCAP(t)
	declare(t, g.sender, "g", "order.paid")
	send(t, g.sender, "order.placed", "last")
	lookups := 0
	starting := g.dialing(writeFilter(func(p []byte) []byte {
		if !bytes.Contains(p, []byte("CONSUMER.INFO.order.")) {
			return p
		}
		lookups++
		if lookups == 2 {
			if err := g.sender.Declare(t.Context(), transport.Source{Group: "g.v1", Topics: []string{"order.shipped"}}); err != nil {
				t.Error(err)
			}
		}
		return p
	}))
	var receiver sync.WaitGroup
	t.Cleanup(receiver.Wait)
	receiver.Go(func() {
		for t.Context().Err() == nil {
			_ = starting.Receive(t.Context(), transport.Source{Group: "g.v1", Topics: []string{"order.placed"}, Window: 1}, g.record)
		}
	})
	g.seen.WaitFor(t, []string{"last"})
	g.want("placed", "paid2", "paid3", "paid4", "last")
}
