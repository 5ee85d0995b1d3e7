package repositories

import (
	"context"
	"errors"
	"testing"

	"github.com/capbus/gocap/integration/internal/harness"
	"github.com/capbus/gocap/subscribe"
)

// Correct programs write beside the inbox transaction, with the handler's context.
func TestAWriteThroughThePlainPoolIsNotRefused(t *testing.T) {
	t.Parallel()
	eachSite(t, func(s *site) {
		s.start()
		s.commits("idempotent handler", func(ctx context.Context) error {
			return s.store.DB().WithContext(ctx).FirstOrCreate(&item{1}, "n = 1").Error
		}, 1)

		s.handle("run", func(ctx context.Context) error {
			return subscribe.Reject(errors.Join(errPlanned, s.store.DB().WithContext(ctx).Create(&item{2}).Error))
		})
		s.expect("audit row on an error path", errPlanned.Error(), 2)

		other := newSite(s.T, "sqlite")
		s.handle("run", func(ctx context.Context) error {
			return errors.Join(insert(ctx, s.sql, 3), other.store.DB().WithContext(ctx).Create(&item{4}).Error)
		})
		s.expect("another database", "", 3)
		if n := harness.Int(s.T, other.store.DB(), "SELECT sum(n) FROM items"); n != 4 {
			s.Errorf("the other database has %d", n)
		}
	}, append(harness.Kinds(), "pgx")...)
}
