package schedules

import (
	"testing"

	"github.com/capbus/gocap/cap"
	"github.com/capbus/gocap/integration/internal/harness"
	"github.com/capbus/gocap/transport/memqueue"
)

func TestMessageFromTheFutureWarnsOfTheClock(t *testing.T) {
	t.Parallel()
	store := harness.NewStore(t, "postgres")
	bus := harness.NewBus(t, store, memqueue.New(memqueue.Config{}))
	harness.Must(t, bus.Migrate(t.Context()))
	harness.Must(t, bus.Publish(t.Context(), cap.NoTx, "t", "stored while the clock was ahead"))
	harness.Must(t, store.DB().Exec("UPDATE cap_published SET added_at = added_at + interval '1 hour', due_at = due_at + interval '1 hour'").Error)
	harness.WantNote(t, harness.Start(t, bus), "clock is behind")
}
