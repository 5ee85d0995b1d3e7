package cli

import (
	"net/http"
	"net/http/httptest"
	"testing"

	amqp091 "github.com/rabbitmq/amqp091-go"

	"github.com/capbus/gocap/cap/caphealth"
	"github.com/capbus/gocap/integration/internal/harness"
	"github.com/capbus/gocap/internal/cli"
	"github.com/capbus/gocap/internal/testkit/testwait"
	"github.com/capbus/gocap/subscribe"
)

func startOnRabbit(t *testing.T, rabbit *harness.Rabbit, subs ...subscribe.Subscription) service {
	t.Helper()
	s := service{t: t, dsn: harness.SQLitePath(t)}
	s.store = harness.OpenSQLite(t, s.dsn)
	s.bus = harness.StartBus(t, s.store, nil, rabbit.Options, harness.WithSubscriptions(subs...))
	s.waitFor("instances", "pid")
	return s
}

// RabbitMQ returns without its data, and one of two groups reconnects after the publisher. The other
// group's queue makes the orders of that time routable, so they count as sent.
func TestRunbookRestoresWhatAnEmptiedBrokerHasLost(t *testing.T) {
	t.Parallel()
	early := harness.NewRabbit(t)
	late := early.Clone(t)
	var mailed, billed harness.Journal
	shop := startOnRabbit(t, early, subscribe.To("order", mailed.Handle, subscribe.Group("g")))
	billing := startOnRabbit(t, late, subscribe.To("order", billed.Handle, subscribe.Group("other")))
	shop.publish("order", "before")
	shop.waitExactly(&mailed, "before")
	billing.waitExactly(&billed, "before")

	early.ResetNetwork(false)
	late.ResetNetwork(false)
	early.WithChannel(t, func(ch *amqp091.Channel) {
		for _, group := range []string{"g", "other"} {
			_, err := ch.QueueDelete(early.Queue(group), false, false, false)
			harness.Must(t, err)
		}
		harness.Must(t, ch.ExchangeDelete(early.Exchange, false, false))
	})
	early.ResetNetwork(true)
	lost := shop.publish("order", "meanwhile")
	shop.waitExactly(&mailed, "before", "meanwhile")
	late.ResetNetwork(true)

	harness.WantReason(t, shop.bus, "queue "+early.Queue("g")+" disappeared")
	harness.WantReason(t, billing.bus, "queue "+late.Queue("other")+" disappeared")
	harness.WantReason(t, billing.bus, "gocap reconcile, and send them again with gocap replay")
	testwait.Eventually(t, "the late group's queue is bound and has its consumer", func() (consuming bool) {
		late.WithChannel(t, func(ch *amqp091.Channel) {
			queue, err := ch.QueueDeclarePassive(late.Queue("other"), true, false, false, false, nil)
			harness.Must(t, err)
			consuming = queue.Consumers > 0
		})
		return consuming
	})
	shop.publish("order", "after")
	billing.waitExactly(&billed, "before", "after")
	shop.waitExactly(&mailed, "before", "meanwhile", "after")
	probe := httptest.NewRecorder()
	caphealth.Handler(billing.bus).ServeHTTP(probe, httptest.NewRequestWithContext(t.Context(), http.MethodGet, "/healthz", nil))
	if probe.Code != http.StatusServiceUnavailable {
		t.Errorf("/healthz returns %d after the loss", probe.Code)
	}

	const reconcile = "reconcile --since 6h --until 2999-01-01 --json --consumer-db"
	wantDifferences(shop.run(cli.ExitProblems, reconcile, billing.dsn), lost+" not-received other")
	shop.run(0, "replay --box published --for-group other --yes", lost)
	billing.waitExactly(&billed, "before", "after", "meanwhile")
	shop.waitExactly(&mailed, "before", "meanwhile", "after")
	wantDifferences(shop.run(0, reconcile, billing.dsn))
}
