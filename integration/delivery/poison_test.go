package delivery

import (
	"context"
	"io"
	"os"
	"strings"
	"testing"
	"time"

	"github.com/capbus/gocap/cap"
	"github.com/capbus/gocap/integration/internal/harness"
	"github.com/capbus/gocap/internal/testkit/testenv"
	"github.com/capbus/gocap/subscribe"
)

// poisonChild prints "running" when its handler is ready to be killed, or why the message was parked.
func poisonChild() {
	store, err := harness.Open("postgres", os.Getenv("GOCAP_TEST_DSN"), 8)
	harness.Check(err)
	rabbit := harness.OpenRabbit(os.Getenv("GOCAP_TEST_URL"), os.Getenv("GOCAP_TEST_VERSION"))
	o := harness.Options(store, nil, rabbit.Options, harness.WithSubscriptions(
		harness.Subscribe("poison", func(ctx context.Context, _ string) error {
			harness.Println("running")
			<-ctx.Done()
			return ctx.Err()
		}, subscribe.BrokerRetry(3, time.Second))))
	o.FallbackWindow = harness.ShortLease
	o.FailedThresholdCallback = func(_ context.Context, f cap.FailedInfo) { harness.Println(f.LastError) }
	bus, err := cap.New(o)
	harness.Check(err)
	harness.Check(bus.Start(context.Background()))
	_, _ = io.Copy(io.Discard, os.Stdin)
	harness.Check(bus.Stop(context.Background()))
}

func TestAMessageThatKillsItsProcessIsParked(t *testing.T) {
	t.Parallel()
	testenv.Full(t)
	rabbit, dsn := harness.NewRabbit(t), harness.NewDSN(t, "postgres")
	harness.Stop(t, harness.StartBus(t, harness.OpenStore(t, "postgres", dsn, 8), nil, rabbit.Clone(t).Options, harness.WithSubscriptions(
		harness.Subscribe("poison", new(harness.Journal).Handle, subscribe.BrokerRetry(3, time.Second)))))
	publisher := harness.StartBus(t, harness.NewStore(t, "sqlite"), nil, rabbit.Options)
	harness.Must(t, publisher.Publish(t.Context(), cap.NoTx, "poison", "1"))
	// Seven kills park it, or more if a slow database leaves some uncounted.
	for kills := range 15 {
		child := harness.StartChild(t, "poison", "GOCAP_TEST_DSN="+dsn, "GOCAP_TEST_URL="+rabbit.URL, "GOCAP_TEST_VERSION="+rabbit.Version)
		line := child.Line()
		if line == "running" {
			child.Kill()
			continue
		}
		harness.Must(t, child.Wait())
		if parked := rabbit.Ready(t, rabbit.Queue("g")+".dlq"); kills < 7 || parked != 1 || !strings.Contains(line, "5 times while it ran alone") {
			t.Errorf("after %d kills, %d messages are parked: %q", kills, parked, line)
		}
		return
	}
	t.Error("the message was not parked")
}
