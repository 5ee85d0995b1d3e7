package cli

import (
	"strings"
	"testing"
	"time"

	"github.com/capbus/gocap/cap"
	"github.com/capbus/gocap/integration/internal/harness"
	"github.com/capbus/gocap/internal/cli"
	"github.com/capbus/gocap/internal/metadata"
	"github.com/capbus/gocap/internal/metadata/sagastore"
	"github.com/capbus/gocap/internal/testkit/testwait"
	"github.com/capbus/gocap/operator"
	"github.com/capbus/gocap/saga"
	"github.com/capbus/gocap/saga/sagastate"
	"github.com/capbus/gocap/subscribe"
)

func TestSagaTableIsCreatedOnDemand(t *testing.T) {
	t.Parallel()
	harness.EachKind(t, func(t *testing.T, kind string) {
		t.Helper()
		s := startService(t, kind, newQueue())
		s.run(0, "saga list --json").has("[]")
		if s.sql().Migrator().HasTable("cap_sagas") {
			t.Error("a service without sagas has their table")
		}
		s.run(0, "migrate sagas --sql").has("CREATE TABLE", "cap_sagas")
		s.run(0, "migrate sagas")
		if !s.sql().Migrator().HasTable("cap_sagas") {
			t.Error("the table was not created")
		}
	})
}

func TestSagaShowsAStepThatTheCallerHasDone(t *testing.T) {
	t.Parallel()
	queue := newQueue()
	s := startService(t, "sqlite", queue)
	def := saga.Definition[string]{Name: "checkout", Steps: []saga.Step[string]{
		{Name: "order", Compensate: saga.Send("reject", func(id string) string { return id })},
		{Name: "approval", Action: saga.Await[string, bool](nil), Timeout: time.Hour},
	}}
	bus := harness.StartBus(t, s.store, queue, harness.WithSubscriptions(def.Coordinator(subscribe.Group("third"))))
	_, err := def.Start(t.Context(), bus, cap.NoTx, "first", "first")
	harness.Must(t, err)
	s.run(0, "saga show checkout first").has("order action succeeded before the saga", "approval action running")
}

func TestSagasAreRetriedAndResolved(t *testing.T) {
	t.Parallel()
	harness.EachDatabase(t, func(t *testing.T, kind string) {
		t.Helper()
		var checkout harness.StuckSaga
		queue := newQueue()
		s := startService(t, kind, queue)
		s.run(0, "saga list --json").has("[]")
		s.run(0, "migrate sagas")
		bus := harness.StartBus(t, s.store, queue, harness.WithSubscriptions(checkout.Subscriptions()...))
		checkout.Start(t, bus, "first")
		checkout.Start(t, bus, "second")
		if s.run(cli.ExitProblems, "doctor").contains("no running coordinator") {
			t.Error("the coordinator was not found")
		}
		harness.Stop(t, bus)
		s.run(cli.ExitProblems, "doctor").has("sagas need attention", "gocap saga causes", "checkout v1 have no running coordinator; their definition is v1-")
		harness.Must(t, bus.Start(t.Context()))
		s.run(0, "saga list --status attention").has("first", "second", "the warehouse is closed")
		s.run(0, "saga show checkout first").has("stock compensate attention", "payment action refused", "not started", "do its work by hand and resolve")
		s.run(cli.ExitNotFound, "saga retry checkout third")
		s.run(cli.ExitUsage, "saga resolve checkout second stock")

		checkout.Fixed.Store(true)
		s.run(0, "saga retry checkout first")
		if o := s.run(0, "saga resolve checkout second stock --note restocked"); o.stderr != "" {
			t.Errorf("a safe resolve prints %q", o.stderr)
		}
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

func TestSagasAreRetriedByCause(t *testing.T) {
	t.Parallel()
	harness.EachDatabase(t, func(t *testing.T, kind string) {
		t.Helper()
		var checkout harness.StuckSaga
		s := startService(t, kind, newQueue(), checkout.Subscriptions()...)
		s.run(0, "saga causes --json").has("[]")
		ids := []string{"first", "it's $(two)", "-third"}
		for _, id := range ids {
			checkout.Start(t, s.bus, id)
		}
		s.run(cli.ExitProblems, "doctor").has("compensate command of step stock has failed permanently", "Retrying the message does not help",
			"gocap saga show checkout first", `gocap saga show checkout 'it'\''s $(two)'`, "gocap saga show -- checkout -third")
		named := shell{t: t, dsn: "stock=" + s.dsn} // a participant's name must not be given as the coordinator's
		named.run(cli.ExitProblems, "doctor --service stock").has("gocap --service COORDINATOR saga show checkout first", "gocap --service stock saga causes")
		s.run(0, "saga show -- checkout -third")
		s.run(0, "saga causes").has("3 checkout step stock, compensate:", "the warehouse is closed")
		s.run(0, "saga causes --name other --json").has("[]")
		cause := decode[[]operator.SagaCause](s.run(0, "saga causes --json"))[0].Cause

		for line, text := range map[string]string{
			"": "give NAME ID, or --all", "checkout": "give NAME ID, or --all", "checkout first --all": "either NAME ID or --all",
			"checkout first --dry-run": "need --all", "--name checkout": "need --all", "--all --cause=": "--cause is empty",
		} {
			s.run(cli.ExitUsage, "saga retry "+line).has(text)
		}
		checkout.Fixed.Store(true)
		s.run(0, "saga retry --all --dry-run").has("Would retry 3 sagas.")
		s.run(0, "saga retry --all --yes --name other").has("Retried 0 sagas.")
		s.run(0, "saga retry --all --yes --cause warehouse").has("Retried 0 sagas.", "a whole cause")
		s.run(cli.ExitNotConfirmed, "saga retry --all").has("This will retry 3 sagas.", "--yes")
		s.typing("n\n").run(cli.ExitNotConfirmed, "saga retry --all")

		// A saga that gets stuck during the confirmation is not part of it.
		asking := s.shell
		asking.terminal = answerAfter(func() {
			checkout.Fixed.Store(false)
			checkout.Start(t, s.bus, "late")
			checkout.Fixed.Store(true)
		})
		asking.run(0, "saga retry --all --name checkout --cause", cause).has("Retried 3 sagas.")
		s.run(0, "saga show checkout late").has("Status attention")
		s.run(0, "saga retry --all --yes --json").has(`"done":1`)
		s.run(0, "audit --json").has("retry sagas")
		testwait.Eventually(t, "the sagas end and their failed commands are deleted", func() bool {
			return checkout.Released.Load() == 4 && s.try("doctor").code == 0
		})
	})
}

// answerAfter is a terminal that answers "y" after it has called the function.
type answerAfter func()

func (f answerAfter) Read(p []byte) (int, error) {
	f()
	return copy(p, "y\n"), nil
}

func TestSagasAreAborted(t *testing.T) {
	t.Parallel()
	harness.EachDatabase(t, func(t *testing.T, kind string) {
		t.Helper()
		var checkout harness.StuckSaga
		s := startService(t, kind, newQueue(), checkout.Subscriptions()[0]) // without participants
		checkout.StartRunning(t, s.bus, "first")
		s.run(cli.ExitUsage, "saga abort checkout first").has("give a reason")
		s.run(cli.ExitNotFound, "saga abort checkout second --reason fraud")
		s.run(0, "saga abort checkout first --reason fraud")
		s.waitFor("saga show checkout first", "stock action aborted")
		s.run(0, "saga show checkout first").has("Status compensating", "Aborted fraud")
		s.run(0, "audit --json").has("abort saga", "fraud")

		s.putSaga(sagastate.Saga{ID: "done", Status: sagastate.Completed})
		s.run(cli.ExitProblems, "saga abort checkout done --reason fraud").has("nothing was changed", "point of no return")
		s.putSaga(sagastate.Saga{ID: "late", Status: sagastate.Running, Steps: []sagastate.Step{{Name: "pay"}}})
		s.run(0, "saga show checkout late").has("Abort not possible")
	})
}

// putSaga stores a saga "checkout" of the definition v1-old.
func (s service) putSaga(saga sagastate.Saga) {
	s.t.Helper()
	saga.Name, saga.Run, saga.Definition = "checkout", cap.NewID(), "v1-old"
	record, err := sagastore.Record(&saga)
	harness.Must(s.t, err)
	tx, err := s.store.Begin(s.t.Context())
	harness.Must(s.t, err)
	defer tx.Rollback()
	_, err = s.store.InsertSaga(s.t.Context(), tx.Value(), record)
	harness.Must(s.t, err)
	harness.Must(s.t, tx.Commit())
}

func TestSagaAdviceFollowsTheCall(t *testing.T) {
	t.Parallel()
	harness.EachDatabase(t, func(t *testing.T, kind string) {
		t.Helper()
		s := startService(t, kind, newQueue())
		s.run(0, "migrate sagas")
		for advice, call := range map[string]sagastate.Call{
			"do its work by hand and resolve":   {Op: sagastate.Compensate, Halted: true},
			"the step's action has no effect":   {Op: sagastate.Cancel, Halted: true},
			"forward without the result":        {Op: sagastate.Cancel, Ran: true},
			"restore the participant and retry": {Op: sagastate.Compensate},
		} {
			call.Stuck = true
			id := cap.NewID()
			s.putSaga(sagastate.Saga{ID: id, Status: sagastate.NeedsAttention, Steps: []sagastate.Step{{Name: "stock", Calls: []sagastate.Call{call}}}})
			s.run(0, "saga show checkout", id).has(advice)
			o := s.run(0, "saga resolve --note checked checkout", id, "stock")
			if strings.Contains(o.stderr, "may still run") != (!call.Halted && !call.Ran) {
				t.Errorf("resolving %+v prints %q", call, o.stderr)
			}
		}

		s.putSaga(sagastate.Saga{ID: "twice", Status: sagastate.NeedsAttention, Aborted: "fraud", Conflicts: []sagastate.Conflict{{Step: "stock", Problem: "it ran twice"}}})
		s.run(0, "saga show checkout twice").has("Conflict in step stock: it ran twice", "fraud (pending, or it came too late)")
		s.run(cli.ExitProblems, "saga retry --all --yes").has("resolve step stock", "refused 1 saga")
		s.run(0, "saga resolve checkout twice stock --note corrected")
		s.run(0, "saga show checkout twice").has("Resolved conflict in step stock")
	})
}

func TestDoctorNamesSagaDefinitions(t *testing.T) {
	t.Parallel()
	harness.EachDatabase(t, func(t *testing.T, kind string) {
		t.Helper()
		var checkout harness.StuckSaga
		s := startService(t, kind, newQueue(), checkout.Subscriptions()...)
		var running string
		for _, sub := range decode[[]operator.Instance](s.run(0, "instances --json"))[0].Subscriptions {
			running += sub.SagaDefinition
		}
		other := operator.Instance{ID: "other", Subscriptions: []operator.Subscription{{Group: "third", Topic: "shop.saga.checkout.v1", SagaDefinition: "v1-new"}}}
		harness.Must(t, metadata.Open[operator.Instance](s.store, metadata.Instances).Put(t.Context(), other.ID, other, time.Hour))
		s.run(0, "doctor").has("checkout v1 run different definitions: " + running + " and v1-new")

		s.putSaga(sagastate.Saga{ID: "first", Status: sagastate.Running})
		s.run(cli.ExitProblems, "doctor").has("checkout v1 was changed without raising Version", "sagas have v1-old", "coordinators have "+running,
			"Deploy the earlier definition under this Version")
	})
}
