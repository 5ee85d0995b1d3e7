package repositories

import (
	"context"
	"math/rand/v2"
	"testing"

	"github.com/capbus/gocap/cap"
	"github.com/capbus/gocap/integration/internal/harness"
	"github.com/capbus/gocap/internal/testkit/testenv"
	"github.com/capbus/gocap/storage"
	"github.com/capbus/gocap/subscribe"
)

// On the plain pool each update would commit by itself, so their order would not matter.
func TestHandlersThatWriteRowsInAnyOrderFinish(t *testing.T) {
	t.Parallel()
	testenv.Full(t) // PostgreSQL needs a second to find each deadlock
	const messages, counters, perMessage = 40, 200, 40
	eachSite(t, func(s *site) {
		harness.Must(s.T, s.gorm.Exec("CREATE TABLE counters (id integer PRIMARY KEY, n integer)").Error)
		for id := range counters {
			harness.Must(s.T, s.gorm.Exec("INSERT INTO counters VALUES (?, 0)", id).Error)
		}
		add := func(ctx context.Context, ids []int) error {
			for _, id := range ids {
				if err := s.gorm.WithContext(ctx).Exec("UPDATE counters SET n = n + 1 WHERE id = ?", id).Error; err != nil {
					return err
				}
			}
			return nil
		}
		s.start(harness.Subscribe("traffic", add, subscribe.Concurrency(16), subscribe.FailedRetryCount(1)))
		random := rand.New(rand.NewPCG(1, 2)) //nolint:gosec // the orders must repeat
		for range messages {
			harness.Must(s.T, s.bus.Publish(s.Context(), cap.NoTx, "traffic", random.Perm(counters)[:perMessage]))
		}
		db := s.store.DB()
		harness.WaitIdle(s.T, db)
		succeeded := harness.Int(s.T, db, "SELECT count(*) FROM cap_received WHERE status = ?", int(storage.Succeeded))
		sum := harness.Int(s.T, db, "SELECT sum(n) FROM counters")
		if succeeded != messages || sum != messages*perMessage {
			s.Errorf("%d of %d messages have succeeded, and have added %d", succeeded, messages, sum)
		}
	}, "postgres", "mariadb", "own mariadb")
}
