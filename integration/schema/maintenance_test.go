package schema

import (
	"fmt"
	"log/slog"
	"strings"
	"testing"

	"github.com/capbus/gocap/cap"
	"github.com/capbus/gocap/integration/internal/harness"
	"github.com/capbus/gocap/internal/testkit/testenv"
	"github.com/capbus/gocap/internal/testkit/testwait"
	"github.com/capbus/gocap/transport/memqueue"
)

func TestStartWarnsOfAMissingIndex(t *testing.T) {
	t.Parallel()
	for _, kind := range []string{"sqlite", "postgres"} {
		t.Run(kind, func(t *testing.T) {
			t.Parallel()
			var log harness.LogBuffer
			store := harness.NewStore(t, kind)
			harness.Must(t, store.Migrate(t.Context()))
			harness.Must(t, store.DB().Exec("DROP INDEX cap_received_due").Error)
			bus := harness.StartBus(t, store, memqueue.New(memqueue.Config{}), harness.WithLog(&log, slog.LevelWarn))
			if !strings.Contains(log.String(), "cap_received_due") {
				t.Errorf("the log is %s", log.String())
			}
			harness.WantNote(t, bus, "cap_received_due")
			harness.Must(t, store.DB().Exec("CREATE INDEX cap_received_due ON cap_received (due_at)").Error)
			testwait.Eventually(t, "the note ends", func() bool { return !harness.Mentions(bus.Health(t.Context()).Notes, "cap_received_due") })
		})
	}
}

func TestOnlyALockedOutboxMakesABusUnready(t *testing.T) {
	t.Parallel()
	testenv.Slow(t)
	for kind, statements := range map[string][2]string{"postgres": {"LOCK TABLE %s", "SELECT 1"}, "mariadb": {"LOCK TABLES %s WRITE", "UNLOCK TABLES"}} {
		t.Run(kind, func(t *testing.T) {
			t.Parallel()
			var handled harness.Journal
			store := harness.OpenStore(t, kind, harness.NewDSN(t, kind), 20)
			bus := harness.StartBus(t, store, memqueue.New(memqueue.Config{}), harness.WithSubscriptions(harness.Subscribe("t", handled.Handle)),
				func(o *cap.Options) { o.EngineConnections, o.FallbackWindow = 1, harness.Never })
			tx := store.DB().Begin()
			defer tx.Rollback()
			defer tx.Exec(statements[1])
			harness.Must(t, tx.Exec(fmt.Sprintf(statements[0], "cap_received")).Error)
			harness.Must(t, bus.Publish(t.Context(), cap.NoTx, "t", "a"))
			testwait.Eventually(t, "the bus is ready, but not OK", func() bool {
				h := bus.Health(t.Context())
				return h.Ready && !h.OK && bus.Ready(t.Context())
			})
			harness.Must(t, tx.Exec(fmt.Sprintf(statements[0], "cap_published")).Error)
			testwait.Eventually(t, "the bus is not ready", func() bool { return !bus.Ready(t.Context()) })
		})
	}
}
