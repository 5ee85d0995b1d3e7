package jobs

import (
	"context"
	"testing"

	"github.com/capbus/gocap/cap"
	"github.com/capbus/gocap/integration/internal/harness"
	"github.com/capbus/gocap/internal/testkit/testwait"
	"github.com/capbus/gocap/operator"
)

func TestAPIProcessGivesUpARunningJob(t *testing.T) {
	t.Parallel()
	for _, kind := range []string{"postgres", "mariadb"} { // on SQLite, the handler's transaction would block the API
		t.Run(kind, func(t *testing.T) {
			t.Parallel()
			dsn := harness.NewDSN(t, kind)
			api, store := newAPI(t, harness.OpenStore(t, kind, dsn, 4)), harness.OpenStore(t, kind, dsn, 8)
			harness.Must(t, store.DB().Exec("CREATE TABLE notes (note varchar(20))").Error)
			op, id := operatorOf(t, api), cap.NewID()
			giveUp := func() int {
				result, err := op.GiveUpMatching(t.Context(), operator.Filter{Box: operator.Received, MessageID: id}, operator.Bulk{})
				harness.Must(t, err)
				return result.Done
			}
			harness.Must(t, api.Publish(t.Context(), cap.NoTx, "job", "x", cap.WithID(id)))
			if n := giveUp(); n != 0 {
				t.Errorf("%d jobs were given up before a worker had them", n)
			}

			db := store.ContextDB()
			running, noticed := make(chan struct{}), make(chan struct{})
			worker := startWorker(t, store, harness.Subscribe("job", func(ctx context.Context, _ string) error {
				if err := db.WithContext(cap.ContextWithTx(ctx, cap.NoTx)).Exec("INSERT INTO notes VALUES ('progress')").Error; err != nil {
					return err
				}
				if err := db.WithContext(ctx).Exec("INSERT INTO notes VALUES ('result')").Error; err != nil {
					return err
				}
				close(running)
				<-ctx.Done()
				close(noticed)
				return nil
			}))
			testwait.Receive(t, "the job's start", running)
			if n := giveUp(); n != 1 {
				t.Fatalf("%d running jobs were given up", n)
			}
			testwait.Receive(t, "the end of the handler's context", noticed)
			harness.Stop(t, worker)

			harness.SameElements(t, harness.Strings(t, store.DB(), "SELECT note FROM notes"), []string{"progress"})
			job, err := op.Read(t.Context(), operator.Received, id)
			harness.Must(t, err)
			if job.State != operator.Failed {
				t.Errorf("the job is %s", job.State)
			}
		})
	}
}
