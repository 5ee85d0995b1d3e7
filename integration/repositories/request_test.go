package repositories

import (
	"context"
	"errors"
	"testing"

	"gorm.io/gorm"

	"github.com/capbus/gocap/cap"
	"github.com/capbus/gocap/integration/internal/harness"
)

// These tests concern a request's own transaction on ContextDB, which no context shows.

func TestAfterCommitWaitsForTheCallersTransaction(t *testing.T) {
	t.Parallel()
	eachSite(t, func(s *site) {
		s.start()
		const notCalled = -1
		save := func(ctx context.Context, n int, result error) (visible int) {
			visible = notCalled
			err := s.gorm.WithContext(ctx).Transaction(func(tx *gorm.DB) error {
				return errors.Join(tx.Create(&item{n}).Error, result, cap.AfterCommit(ctx, func(ctx context.Context) {
					visible = harness.Int(s.T, s.gorm.WithContext(ctx), "SELECT count(*) FROM items WHERE n = ?", n)
				}))
			})
			if !errors.Is(err, result) {
				s.Errorf("item %d: %v", n, err)
			}
			return visible
		}
		if visible := save(s.Context(), 1, nil); visible != 1 {
			s.Errorf("the function saw %d rows, want the committed one", visible)
		}
		if save(s.Context(), 2, errPlanned) != notCalled {
			s.Error("the function has run after a rollback")
		}
		called := false
		harness.Must(s.T, cap.AfterCommit(s.Context(), func(context.Context) { called = true }))
		if !called {
			s.Error("without a transaction, the function has not run at once")
		}
	})
}

func TestJoinTxInsideTheCallersTransactionIsRefused(t *testing.T) {
	t.Parallel()
	eachSite(t, func(s *site) {
		s.start()
		ctx := s.Context()
		order := func(n int) func(context.Context, cap.Tx) error {
			return func(ctx context.Context, _ cap.Tx) error {
				return errors.Join(insert(ctx, s.sql, n), s.bus.Publish(ctx, nil, "insert", n+10))
			}
		}
		err := s.gorm.WithContext(ctx).Transaction(func(tx *gorm.DB) error {
			s.refused("JoinTx", s.bus.JoinTx(ctx, order(1)), "cap.ContextWithTx(ctx, tx)")
			s.refused("InTx", s.bus.InTx(ctx, order(2)), "cap.ContextWithTx(ctx, tx)")
			harness.Must(s.T, s.bus.JoinTx(cap.ContextWithTx(ctx, tx), order(3)))
			if !s.is("sqlite") { // it has one writer
				harness.Must(s.T, s.bus.JoinTx(cap.ContextWithTx(ctx, cap.NoTx), order(4)))
				harness.Must(s.T, together(1, func(int) error { return s.bus.JoinTx(ctx, order(5)) }))
			}
			return errPlanned
		})
		s.refused("the transaction", err, errPlanned.Error())
		harness.Must(s.T, s.bus.JoinTx(ctx, order(6)))
		if s.is("sqlite") {
			s.expect("after the rollback", "", 6, 16)
		} else {
			s.expect("after the rollback", "", 4, 5, 6, 14, 15, 16)
		}
	})
}
