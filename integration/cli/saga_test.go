package cli

import (
	"testing"

	"github.com/capbus/gocap/integration/internal/harness"
	"github.com/capbus/gocap/internal/cli"
)

func TestSagasAreRetriedAndResolved(t *testing.T) {
	t.Parallel()
	harness.EachKind(t, func(t *testing.T, kind string) {
		t.Helper()
		var checkout harness.StuckSaga
		queue := newQueue()
		s := startService(t, kind, queue)
		s.run(0, "saga list --json").has("[]")
		if s.store.DB().Migrator().HasTable("cap_sagas") {
			t.Error("a service without sagas has their table")
		}
		s.run(0, "migrate sagas --sql").has("CREATE TABLE", "cap_sagas")
		s.run(0, "migrate sagas")
		if !s.store.DB().Migrator().HasTable("cap_sagas") {
			t.Error("the table was not created")
		}
		bus := harness.StartBus(t, s.store, queue, harness.WithSubscriptions(checkout.Subscriptions()...))
		checkout.Start(t, bus, "first")
		checkout.Start(t, bus, "second")
		if s.run(cli.ExitProblems, "doctor").contains("no running coordinator") {
			t.Error("the coordinator was not found")
		}
		harness.Stop(t, bus)
		s.run(cli.ExitProblems, "doctor").has("sagas need attention", "checkout v1 have no running coordinator")
		harness.Must(t, bus.Start(t.Context()))
		s.run(0, "saga list --status attention").has("first", "second", "the warehouse is closed")
		s.run(0, "saga show checkout first").has("stock compensate attention", "payment action refused", "not started")
		s.run(cli.ExitNotFound, "saga retry checkout third")
		s.run(cli.ExitUsage, "saga resolve checkout second stock")

		checkout.Fixed.Store(true)
		s.run(0, "saga retry checkout first")
		s.run(0, "saga resolve checkout second stock --note restocked")
		for _, id := range []string{"first", "second"} {
			s.waitFor("saga show checkout "+id, "compensated")
		}
		s.run(cli.ExitProblems, "saga retry checkout first")
		s.run(0, "audit --json").has("resolve saga", "restocked")
		if s.waitIdle(); checkout.Released.Load() != 1 {
			t.Errorf("%d releases, want only the retried one", checkout.Released.Load())
		}
	})
}
