package repositories

import (
	"context"
	"errors"
	"testing"

	"gorm.io/gorm"

	"github.com/capbus/gocap/cap"
	"github.com/capbus/gocap/integration/internal/harness"
)

func TestPublishInATransactionWithoutTheContextIsRefused(t *testing.T) {
	t.Parallel()
	eachPool(t, func(s *site, following, _ pool) {
		s.start()
		publish := func(ctx, begin context.Context, n int) error {
			tx, err := following.begin(begin)
			if err != nil {
				return err
			}
			return errors.Join(s.bus.Publish(ctx, tx.value(), "insert", n), tx.commit(ctx))
		}
		unrelated := s.Context()
		harness.Must(s.T, publish(unrelated, unrelated, 1))
		s.expect("outside a handler", "", 1)
		s.commits("with the context", func(ctx context.Context) error { return publish(ctx, ctx, 1) }, 1)
		s.handle("run", func(ctx context.Context) error { return publish(ctx, cap.ContextWithTx(ctx, cap.NoTx), 1) })
		s.expect("intended", "", 1)
		s.fails("mistake", begunWithoutContext, func(ctx context.Context) error { return publish(ctx, unrelated, 1) })
	})
}

func TestAfterCommitInARequestNeedsJoinTx(t *testing.T) {
	t.Parallel()
	s := newSite(t, "sqlite")
	s.start()
	visible := -1
	save := func(ctx context.Context, n int) error {
		return s.gorm.WithContext(ctx).Transaction(func(tx *gorm.DB) error {
			return errors.Join(tx.Create(&item{n}).Error, cap.AfterCommit(ctx, func(ctx context.Context) {
				visible = harness.Int(t, s.gorm.WithContext(ctx), "SELECT count(*) FROM items WHERE n = ?", n)
			}))
		})
	}
	harness.Must(t, save(t.Context(), 1))
	if visible != 0 {
		t.Errorf("without JoinTx the function saw %d rows, but the manual says that it runs before the commit", visible)
	}
	harness.Must(t, s.bus.JoinTx(t.Context(), func(ctx context.Context, _ cap.Tx) error { return save(ctx, 2) }))
	if visible != 1 {
		t.Errorf("with JoinTx the function saw %d rows, want the committed one", visible)
	}
}
