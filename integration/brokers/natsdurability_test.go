package brokers

import (
	"errors"
	"strconv"
	"strings"
	"testing"

	"github.com/nats-io/nats.go/jetstream"

	"github.com/capbus/gocap/integration/internal/harness"
	"github.com/capbus/gocap/internal/testkit/testwait"
	"github.com/capbus/gocap/transport"
	"github.com/capbus/gocap/transport/nats"
)

func TestNATSStartRefusesStreamThatLosesMessages(t *testing.T) {
	t.Parallel()
	for refusal, existing := range map[string]*jetstream.StreamConfig{
		"allows only one replica": nil,
		"has one replica":         {},
		"has memory storage":      {Storage: jetstream.MemoryStorage},
		"has persist_mode async":  {PersistMode: jetstream.AsyncPersistMode},
	} {
		t.Run(refusal, func(t *testing.T) {
			t.Parallel()
			cfg, js := natsConfig(t)
			if existing != nil {
				existing.Name = "gocap"
				existing.Subjects = []string{"gocap.>"}
				_, err := js.CreateStream(t.Context(), *existing)
				harness.Must(t, err)
			}
			for _, want := range []string{refusal, "Config.AllowLoss", "sync_interval: always"} {
				wantRefusal(t, nats.New(nats.Config{URL: cfg.URL}), want)
			}
			roundTrip(t, nats.New(cfg))
		})
	}
}

func TestNATSStartRefusesCAPStreamInMemory(t *testing.T) {
	t.Parallel()
	cfg, js := natsConfig(t)
	_, err := js.CreateStream(t.Context(), jetstream.StreamConfig{Name: "order", Subjects: []string{"order.>"}, Storage: jetstream.MemoryStorage})
	harness.Must(t, err)
	bus := newBus(t, closing(t, nats.New(nats.Config{URL: cfg.URL, DotNetCAP: true})), harness.Subscribe("order.placed", new(harness.Journal).Handle))
	if err := bus.Start(t.Context()); err == nil || !strings.Contains(err.Error(), "stream order has memory storage") {
		t.Errorf("Start returned %v", err)
	}
}

func TestNATSClusterIsAcceptedOnlyWithReplicasOnFile(t *testing.T) {
	t.Parallel()
	url := startNATSCluster(t).url()
	js := natsClient(t, url)
	memory := jetstream.StreamConfig{Name: "memory", Subjects: []string{"memory.>"}, Storage: jetstream.MemoryStorage, Replicas: 3}
	single := jetstream.StreamConfig{Name: "gocap", Subjects: []string{"gocap.>"}}
	for _, cfg := range []jetstream.StreamConfig{memory, single} {
		succeed(t, func() (jetstream.Stream, error) { return js.CreateStream(t.Context(), cfg) })
	}
	wantVerdict(t, nats.Config{URL: url, Stream: "memory"}, "has memory storage")
	wantVerdict(t, nats.Config{URL: url}, "nats stream edit gocap --replicas 3")
	single.Replicas = 3
	succeed(t, func() (jetstream.Stream, error) { return js.UpdateStream(t.Context(), single) })
	wantVerdict(t, nats.Config{URL: url}, "")
	roundTrip(t, nats.New(nats.Config{URL: url}))
}

// wantVerdict waits until Verify gives a refusal or, if that is empty, none. A cluster may first elect a leader.
func wantVerdict(t *testing.T, cfg nats.Config, refusal string) {
	t.Helper()
	tr := closing(t, nats.New(cfg))
	testwait.Eventually(t, "Verify returns the refusal "+strconv.Quote(refusal), func() bool {
		err := tr.Verify(t.Context())
		if refusal == "" {
			return err == nil
		}
		return err != nil && !errors.Is(err, transport.ErrUnavailable) && strings.Contains(err.Error(), refusal)
	})
}

func TestNATSSendRefusesAnotherStreamThatLosesMessages(t *testing.T) {
	t.Parallel()
	url := startNATSCluster(t).url()
	js := natsClient(t, url)
	for _, cfg := range []jetstream.StreamConfig{
		{Name: "order", Subjects: []string{"order.>"}, Storage: jetstream.MemoryStorage},
		{Name: "payment", Subjects: []string{"payment.>"}, Replicas: 3},
	} {
		succeed(t, func() (jetstream.Stream, error) { return js.CreateStream(t.Context(), cfg) })
	}
	for _, cfg := range []nats.Config{{URL: url, DotNetCAP: true}, {URL: url, Stream: "shop", Subjects: []string{"shop.>"}}} {
		sendBoth := func(tr transport.Transport) (errs []error) {
			testwait.Eventually(t, "the safe stream takes a message", func() bool {
				errs = tr.Send(t.Context(), []*transport.Message{{ID: "1", Topic: "order.placed"}, {ID: "2", Topic: "payment.made"}})
				return errs[1] == nil
			})
			return errs
		}
		err := sendBoth(closing(t, nats.New(cfg)))[0]
		if !errors.Is(err, transport.ErrBusy) || !strings.Contains(err.Error(), "stream order has memory storage") {
			t.Errorf("with the subjects %q, Send returned %v", cfg.Subjects, err)
		}
		cfg.AllowLoss = true
		harness.Must(t, sendBoth(closing(t, nats.New(cfg)))[0])
	}
}
