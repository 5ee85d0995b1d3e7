//go:build pulsar

package torture

import (
	"fmt"
	"log/slog"
	"net"
	"sync"
	"testing"

	pulsargo "github.com/apache/pulsar-client-go/pulsar"
	pulsarlog "github.com/apache/pulsar-client-go/pulsar/log"

	"github.com/capbus/gocap/integration/internal/harness"
	"github.com/capbus/gocap/internal/testkit/testenv"
	"github.com/capbus/gocap/transport"
	"github.com/capbus/gocap/transport/pulsar"
)

func pulsarBrokers() []broker {
	return []broker{{
		name: "pulsar", own: startPulsar, listen: listenPulsar, shared: true,
		server: func(tb testing.TB) string { tb.Helper(); return startPulsar(tb).DSN },
		open: func(addr, via string) (transport.Transport, func() error, error) {
			tr := pulsar.New(pulsar.Config{URL: "pulsar://" + via, AdminURL: "http://" + via, Destination: addr})
			return tr, tr.Close, nil
		},
	}}
}

// startPulsar returns a node whose DSN also serves the HTTP API, so that faults hit both. Its
// ledgers are short, so that it soon deletes what has no subscription.
func startPulsar(tb testing.TB, settings ...string) *testenv.Server {
	tb.Helper()
	node := testenv.StartPulsar(tb, append(settings,
		"managedLedgerMaxEntriesPerLedger=500", "managedLedgerMinLedgerRolloverTimeMinutes=0", "retentionCheckIntervalInSeconds=1")...)
	node.DSN = "pulsar://" + harness.PulsarProxy(tb, node, new(net.Dialer).DialContext)
	return node.Server
}

// listenPulsar has a subscription on each topic, and counts each stored message once.
func listenPulsar(tb testing.TB, addr, version string) *raw {
	tb.Helper()
	client, err := pulsargo.NewClient(pulsargo.ClientOptions{URL: addr, Logger: pulsarlog.NewLoggerWithSlog(slog.New(slog.DiscardHandler))})
	must(tb, err)
	tb.Cleanup(client.Close)
	r := &raw{seen: map[string]int{}}
	var reading sync.WaitGroup
	tb.Cleanup(reading.Wait)
	for _, topic := range []string{plain, late, taken, failing, turn, inLine, batched, chain, done, refused, partner, repaired} {
		consumer, err := client.Subscribe(pulsargo.ConsumerOptions{Topic: "gocap--." + version + "." + topic, SubscriptionName: "raw", Type: pulsargo.Shared})
		must(tb, err)
		reading.Go(func() {
			delivered := map[string]bool{}
			for m, err := consumer.Receive(tb.Context()); err == nil; m, err = consumer.Receive(tb.Context()) {
				position := fmt.Sprint(m.ID(), m.ID().BatchIdx())
				r.note(topic, m.Payload(), delivered[position])
				delivered[position] = true
				_ = consumer.Ack(m) // otherwise it comes again
			}
		})
	}
	return r
}
