package brokers

import (
	"context"
	"errors"
	"testing"
	"time"

	"github.com/capbus/gocap/cap"
	"github.com/capbus/gocap/integration/internal/harness"
	"github.com/capbus/gocap/internal/testkit/testwait"
	"github.com/capbus/gocap/operator"
	"github.com/capbus/gocap/transport"
	"github.com/capbus/gocap/transport/kafka"
	"github.com/capbus/gocap/transport/nats"
	"github.com/capbus/gocap/transport/redis"
)

type unbinder interface {
	adapter
	transport.Versioned
	Unbind(ctx context.Context, group string, topics ...string) error
}

// removal is a running release that has dropped its subscription to order.paid.
type removal struct {
	tr      adapter // for the bus's version
	version string
	bus     *cap.Bus
	seen    harness.Journal
}

func startRemoval(t *testing.T, tr transport.Versioned, version string) *removal {
	t.Helper()
	r := &removal{tr: tr.ForVersion(version).(adapter), version: version}
	r.bind(t)
	r.bus = harness.StartBus(t, newStore(), tr.(adapter), harness.WithSubscriptions(harness.Subscribe("order.placed", r.seen.Handle)),
		func(o *cap.Options) { o.Version = version })
	return r
}

func (r *removal) bind(t *testing.T) {
	t.Helper()
	harness.Must(t, r.tr.Declare(t.Context(), transport.Source{Group: "g." + r.version, Topics: []string{"order.placed", "order.paid"}}))
}

// wantStored sends a message of each topic, and counts those of the removed one in the inbox.
func (r *removal) wantStored(t *testing.T, marker string, want int) {
	t.Helper()
	send(t, r.tr, "order.paid", "paid")
	send(t, r.tr, "order.placed", marker)
	r.seen.WaitFor(t, []string{marker})
	op, err := r.bus.Operator()
	harness.Must(t, err)
	var stored int
	testwait.Eventually(t, "the earlier messages are stored", func() bool {
		page, err := op.List(t.Context(), operator.Filter{Box: operator.Received, Topic: "order.paid"}, operator.Page{Limit: 10})
		harness.Must(t, err)
		stored = len(page.Messages)
		return stored >= want
	})
	if stored != want {
		t.Errorf("%s: the inbox has %d messages of the removed topic, want %d", marker, stored, want)
	}
}

// checkUnbind sends two messages while a topic is unbound. Of those, the group gets missed once it is bound again.
func checkUnbind(t *testing.T, noGroup error, missed int, open func(*testing.T) unbinder) {
	t.Helper()
	for _, version := range []string{"v1", "v2", "2.1"} {
		t.Run(version, func(t *testing.T) {
			t.Parallel()
			tr := open(t)
			closing(t, tr)
			r := startRemoval(t, tr, version)
			r.wantStored(t, "bound", 1)
			for _, unknown := range []string{"g", "g.v9", "other." + version} {
				if err := tr.Unbind(t.Context(), unknown, "order.paid"); !errors.Is(err, noGroup) || errors.Is(err, transport.ErrUnavailable) {
					t.Errorf("Unbind of group %s returned %v", unknown, err)
				}
			}
			harness.Must(t, tr.Unbind(t.Context(), "g."+version, "order.paid", "unknown"))
			r.wantStored(t, "unbound", 1)
			time.Sleep(3 * refresh) // the receiver must not restore the topic
			r.wantStored(t, "still unbound", 1)
			r.bind(t)
			r.wantStored(t, "bound again", 2+missed)
			if h := harness.Health(t.Context(), t, r.bus); !h.OK {
				t.Errorf("Health reports %q", h.Reasons)
			}
		})
	}
}

func TestKafkaUnbindEndsARemovedSubscription(t *testing.T) {
	t.Parallel()
	checkUnbind(t, kafka.ErrNoGroup, 0, func(t *testing.T) unbinder {
		t.Helper()
		return kafka.New(kafka.Config{Brokers: startKafka(t).ListenAddrs()[0], Topic: "all", Partitions: 1, RefreshInterval: refresh})
	})
}

func TestNATSUnbindEndsARemovedSubscription(t *testing.T) {
	t.Parallel()
	checkUnbind(t, nats.ErrNoGroup, 2, func(t *testing.T) unbinder {
		t.Helper()
		cfg, _ := natsConfig(t)
		return nats.New(cfg)
	})
}

func TestNATSUnbindKeepsTheLastTopic(t *testing.T) {
	t.Parallel()
	cfg, _ := natsConfig(t)
	tr := nats.New(cfg)
	declare(t, closing(t, tr), "g", "order.paid")
	if err := tr.Unbind(t.Context(), "g.v1", "order.paid"); err == nil || errors.Is(err, transport.ErrUnavailable) {
		t.Errorf("Unbind returned %v, want a refusal", err)
	}
}

// These are the steps of the manual.
func TestRedisStepsEndARemovedSubscription(t *testing.T) {
	t.Parallel()
	for _, stream := range []string{"", "all"} {
		cfg, client := redisConfig(t)
		cfg.Stream = stream
		tr := redis.New(cfg)
		closing(t, tr)
		r := startRemoval(t, tr, "v1")
		r.wantStored(t, "bound", 1)
		harness.Must(t, client.SRem(t.Context(), cfg.Prefix+"gocap:patterns:g.v1", "order.paid").Err())
		if stream == "" {
			harness.Must(t, client.XGroupDestroy(t.Context(), cfg.Prefix+"order.paid", "g.v1").Err())
		}
		r.wantStored(t, "unbound", 1)
		time.Sleep(3 * refresh) // the receiver must not restore the topic
		r.wantStored(t, "still unbound", 1)
		if h := harness.Health(t.Context(), t, r.bus); !h.OK {
			t.Errorf("Health reports %q", h.Reasons)
		}
	}
}
