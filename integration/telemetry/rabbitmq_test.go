package telemetry

import (
	"context"
	"errors"
	"fmt"
	"strings"
	"testing"
	"time"

	"go.opentelemetry.io/otel/trace"

	"github.com/capbus/gocap/cap"
	"github.com/capbus/gocap/cap/capotel"
	"github.com/capbus/gocap/integration/internal/harness"
	"github.com/capbus/gocap/internal/testkit/testenv"
	"github.com/capbus/gocap/internal/testkit/testwait"
	"github.com/capbus/gocap/storage/postgres"
	"github.com/capbus/gocap/subscribe"
	"github.com/capbus/gocap/transport/rabbitmq"
)

func TestBrokerRetryKeepsTheTraceAndCountsParkedMessages(t *testing.T) {
	t.Parallel()
	opts := options(harness.Subscribe("order", func(context.Context, int) error { return errors.New("declined") },
		subscribe.BrokerRetry(2, 100*time.Millisecond)))
	opts.Storage = harness.NewStore(t, "postgres")
	harness.NewRabbit(t).Options(&opts)
	s := start(t, opts, capotel.Config{})
	must(t, s.Publish(request(t.Context(), sampled, "acme"), cap.NoTx, "order", 1))
	testwait.Eventually(t, "the message is parked", func() bool { return s.values(t, "gocap_failures_total") != nil })
	s.wantMetrics(t, map[string]float64{`gocap_failures_total "rabbitmq" "g" "order"`: 1})
	for _, span := range s.spans(t, "process order", 2) {
		wantChild(t, span, trace.SpanKindConsumer, s.spans(t, "create order", 1)[0].SpanContext())
	}
}

func TestNoSecretInSpansOrMetrics(t *testing.T) {
	t.Parallel()
	const secret = "hunter2"
	closed := fmt.Sprintf("://shop:%s@127.0.0.1:%d/shop", secret, testenv.FreePort(t))
	broker := rabbitmq.New(rabbitmq.Config{URL: "amqp" + closed})
	store, err := postgres.Open("postgres"+closed, postgres.Config{})
	must(t, err)
	t.Cleanup(func() { must(t, errors.Join(broker.Close(), store.Close())) })

	opts := options()
	opts.Transport = broker
	noBroker := start(t, opts, capotel.Config{})
	must(t, noBroker.Publish(request(t.Context(), sampled, secret), cap.NoTx, "order", secret, cap.WithHeader("token", secret)))
	testwait.Eventually(t, "a send fails", func() bool {
		return noBroker.values(t, `messaging_client_operation_duration_seconds_count "unavailable"`) != nil
	})
	opts.Storage = store
	noDatabase := newService(t, opts, capotel.Config{})
	if noDatabase.Publish(t.Context(), cap.NoTx, "order", secret) == nil {
		t.Fatal("Publish succeeded without a database")
	}
	for _, s := range []*service{noBroker, noDatabase} {
		text := s.scrape()
		for _, span := range s.recorder.Ended() {
			text += fmt.Sprintln(span.Name(), span.Attributes(), span.Events(), span.Status())
		}
		if strings.Contains(text, secret) || !strings.Contains(text, "refused") {
			t.Errorf("want the connection error without the secret:\n%s", text)
		}
	}
}
