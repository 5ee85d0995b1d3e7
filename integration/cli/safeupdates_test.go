package cli

import (
	"context"
	"errors"
	"sync/atomic"
	"testing"

	"github.com/capbus/gocap/idempotency/gormtracker"
	"github.com/capbus/gocap/integration/internal/harness"
	"github.com/capbus/gocap/internal/testkit/testenv"
)

func TestServiceAndCommandsWorkWithSafeUpdates(t *testing.T) {
	t.Parallel()
	c := harness.NewMariaDB(t)
	c.Params = map[string]string{"sql_safe_updates": "1"}
	s := service{t: t, dsn: c.FormatDSN()}
	store := harness.OpenStore(t, "mariadb", s.dsn, 4)
	s.store = store
	tracker := gormtracker.New(store.DB(), gormtracker.Config{})
	harness.Must(t, tracker.Migrate(t.Context()))
	var handled harness.Journal
	var failed atomic.Bool
	s.bus = harness.StartBus(t, store, newQueue(), harness.WithQuickRetry, harness.WithSubscriptions(harness.Subscribe("placed", func(ctx context.Context, text string) error {
		return tracker.Once(ctx, text, func(ctx context.Context) error {
			if !failed.Swap(true) {
				return errors.New("not yet")
			}
			return handled.Handle(ctx, text)
		})
	})))
	id := s.publish("placed", "1")
	s.waitExactly(&handled, "1")
	_, err := tracker.Purge(t.Context())
	harness.Must(t, err)
	s.run(0, "doctor").has("ok privileges")
	s.run(0, "erase --yes "+id).has("Erased 2")
	s.run(0, "delete --yes --state succeeded --all").has("Deleted 2")
	if err := store.DB().Exec("DELETE FROM cap_received").Error; err == nil {
		t.Error("the application's statements are no longer protected")
	}
}

func TestSafeUpdatesOnMySQL(t *testing.T) {
	t.Parallel()
	testenv.RerunOnMySQL(t, "TestServiceAndCommandsWorkWithSafeUpdates")
}
