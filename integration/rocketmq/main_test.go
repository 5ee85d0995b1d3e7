// Package rocketmq tests what is particular to the RocketMQ transport. The conformance suite and the
// adverse conditions are in package brokers.
package rocketmq

import (
	"fmt"
	"log/slog"
	"slices"
	"strings"
	"testing"
	"time"

	"github.com/capbus/gocap/cap"
	"github.com/capbus/gocap/integration/internal/harness"
	"github.com/capbus/gocap/integration/internal/rocketnode"
	"github.com/capbus/gocap/internal/testkit/testwait"
	"github.com/capbus/gocap/subscribe"
	"github.com/capbus/gocap/transport"
	"github.com/capbus/gocap/transport/rocketmq"
)

func TestMain(m *testing.M) {
	slog.SetDefault(slog.New(slog.NewTextHandler(harness.LogOutput(), nil)))
	harness.Main(m, nil, rocketnode.Stop)
}

// newConfig returns the administrator's configuration with a new topic.
func newConfig(node rocketnode.Node) rocketmq.Config {
	return rocketmq.Config{URL: node.URL(rocketnode.Admin), Topic: rocketnode.Name(), Queues: 2, RefreshInterval: 500 * time.Millisecond}
}

func open(t *testing.T, cfg rocketmq.Config) *rocketmq.Transport {
	t.Helper()
	tr := rocketmq.New(cfg)
	t.Cleanup(func() { harness.Must(t, tr.Close()) })
	return tr
}

func start(t *testing.T, cfg rocketmq.Config, subs ...subscribe.Subscription) *cap.Bus {
	t.Helper()
	return harness.Start(t, harness.MemoryBus(t, open(t, cfg), subs...))
}

func wantRefusal(t *testing.T, cfg rocketmq.Config, want string, subs ...subscribe.Subscription) {
	t.Helper()
	bus := harness.MemoryBus(t, open(t, cfg), subs...)
	err := bus.Start(t.Context())
	if err == nil {
		harness.Stop(t, bus)
	}
	if err == nil || !strings.Contains(err.Error(), want) || strings.Contains(err.Error(), rocketnode.Password) {
		t.Errorf("Start returned %v, want an error with %q and without the password", err, want)
	}
}

// send retries until the broker has stored each text.
func send(t *testing.T, tr transport.Transport, topic string, texts ...string) {
	t.Helper()
	for _, text := range texts {
		msgs := []*transport.Message{harness.Message(topic, text)}
		testwait.Eventually(t, "the message is sent", func() bool { return tr.Send(t.Context(), msgs)[0] == nil })
	}
}

const keys = 8

// publishRounds publishes one message such as "k3 0017" for each key and round.
func publishRounds(t *testing.T, bus *cap.Bus, topic string, from, to int) (texts []string) {
	t.Helper()
	for round := from; round < to; round++ {
		for k := range keys {
			key := fmt.Sprint("k", k)
			texts = append(texts, fmt.Sprintf("%s %04d", key, round))
			harness.Must(t, bus.Publish(t.Context(), cap.NoTx, topic, texts[len(texts)-1], cap.WithKey(key)))
		}
	}
	return texts
}

// wantRounds checks that each message of publishRounds is handled once, and in the order of its key.
func wantRounds(t *testing.T, seen *harness.Journal, want []string) {
	t.Helper()
	seen.WaitFor(t, want)
	seen.Exactly(t, want)
	got := seen.Entries()
	slices.SortStableFunc(got, func(a, b string) int { return strings.Compare(a[:2], b[:2]) })
	if !slices.IsSorted(got) {
		t.Errorf("the keys were handled in this order: %q", got)
	}
}

func waitCommitted(t *testing.T, tr *rocketmq.Transport, topics ...string) {
	t.Helper()
	testwait.Eventually(t, "the group has no backlog", func() bool {
		n, err := tr.Backlog(t.Context(), transport.Source{Group: "g.v1", Topics: topics})
		return n == 0 && err == nil
	})
}

// wantNoAttention waits until Health is OK and has no notes but settings.
func wantNoAttention(t *testing.T, bus *cap.Bus) {
	t.Helper()
	calm := func() bool {
		h := bus.Health(t.Context())
		return h.OK && !slices.ContainsFunc(h.Notes, func(note string) bool { return !slices.Contains(h.Settings, note) })
	}
	if !testwait.NewBudget(testwait.Timeout).Poll(calm) {
		h := bus.Health(t.Context())
		t.Errorf("Health has the reasons %q and the notes %q", h.Reasons, h.Notes)
	}
}
