package pgx

import (
	"context"
	"strconv"
	"testing"

	"github.com/jackc/pgx/v5"
	"github.com/jackc/pgx/v5/pgxpool"

	"github.com/capbus/gocap/cap"
	"github.com/capbus/gocap/integration/internal/harness"
	"github.com/capbus/gocap/internal/bridge/builtin"
	"github.com/capbus/gocap/internal/bridge/sagabatch"
	"github.com/capbus/gocap/saga"
	"github.com/capbus/gocap/storage"
	"github.com/capbus/gocap/storage/pgxstore"
	"github.com/capbus/gocap/subscribe"
)

func TestSagasShareATransaction(t *testing.T) {
	t.Parallel()
	def := saga.Definition[string]{Name: "order", Steps: []saga.Step[string]{{Name: "a", Action: saga.Send("a", func(id string) string { return id })}}}
	s, group, shared := newService(t), subscribe.Group("g"), subscribe.SharedTx(8)
	bus := s.start(t, harness.WithSubscriptions(def.Coordinator(group, shared), saga.Participant("a", pgxstore.Handle(record), group, shared)))
	var ids []string
	harness.Must(t, bus.InTx(t.Context(), func(ctx context.Context, tx cap.Tx) (err error) {
		for i := 0; i < 16 && err == nil; i++ {
			ids = append(ids, strconv.Itoa(i))
			_, err = def.Start(ctx, bus, tx, ids[i], ids[i])
		}
		return err
	}))
	for _, id := range ids {
		if state, err := def.Wait(t.Context(), bus, id); err != nil || state.Status != saga.Completed {
			t.Errorf("saga %s is %s: %v", id, state.Status, err)
		}
	}
	s.wantEffects(t, 2*len(ids), ids)
}

// A bus would hide a failure of these statements, by running each message alone.
func TestSagaBatchesInEveryQueryMode(t *testing.T) {
	t.Parallel()
	for _, mode := range []pgx.QueryExecMode{pgx.QueryExecModeCacheStatement, pgx.QueryExecModeExec, pgx.QueryExecModeSimpleProtocol} {
		ctx, s := t.Context(), newService(t, func(c *pgxpool.Config) { c.ConnConfig.DefaultQueryExecMode = mode })
		harness.Must(t, s.store.Migrate(ctx))
		harness.Must(t, s.store.MigrateSagas(ctx))
		tx, err := s.store.Begin(ctx)
		harness.Must(t, err)
		ids := []string{"a", `"{,\é`}
		var records []storage.SagaRecord
		for _, id := range ids {
			r := storage.SagaRecord{Name: "order", ID: id, Run: id, Status: "running", Content: []byte("old")}
			_, err := s.store.InsertSaga(ctx, tx.Value(), r)
			harness.Must(t, err)
			r.Status, r.Content = "completed", []byte(id)
			records = append(records, r)
		}
		harness.Must(t, builtin.SagaBatches(s.store).UpdateSagas(ctx, tx, records))
		got, err := builtin.SagaBatches(s.store).LockSagas(ctx, tx, "order", append(ids, "missing", "a"), sagabatch.Wait)
		if err != nil || len(got) != 2 || string(got[ids[0]]) != ids[0] || string(got[ids[1]]) != ids[1] {
			t.Errorf("%v: locked %q: %v", mode, got, err)
		}
		harness.Must(t, tx.Commit())
		if n := s.count(t, "cap_sagas WHERE run = id AND status = 'completed' AND due_micros IS NULL AND expires_at IS NULL"); n != 2 {
			t.Errorf("%v: %d rows are as expected", mode, n)
		}
	}
}
