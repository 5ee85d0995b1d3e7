package peak

import (
	"context"
	"database/sql"
	"errors"
	"sync/atomic"
	"testing"
	"time"

	"gorm.io/gorm"

	"github.com/capbus/gocap/cap"
	"github.com/capbus/gocap/integration/internal/harness"
	"github.com/capbus/gocap/internal/testkit/testwait"
	"github.com/capbus/gocap/storage/gormstore"
	"github.com/capbus/gocap/storage/postgres"
)

// atPeak runs a handler beside requests that fill the pool. Its errors fail the test.
func (s *service) atPeak(handle func(ctx context.Context, tx *gorm.DB, n int64) error) {
	s.start(gormstore.Handle(func(ctx context.Context, tx *gorm.DB, n int64) error {
		if err := handle(ctx, tx, n); err != nil && ctx.Err() == nil {
			s.Errorf("message %d: %v", n, err)
		}
		s.handled.Add(1)
		return nil
	}), 4)
	stop := s.crowd(2*conns, 50*time.Millisecond, inGorm)
	testwait.Eventually(s.T, "messages are handled", func() bool { return s.handled.Load() >= 20 })
	stop()
	s.expectEffects()
}

func TestPreparedTransactionKnowsItsPoolAtAPeak(t *testing.T) {
	t.Parallel()
	store, err := postgres.Open(harness.NewPostgres(t), postgres.Config{MaxConns: conns, GORM: &gorm.Config{PrepareStmt: true}})
	harness.Must(t, err)
	t.Cleanup(func() { harness.Must(t, store.Close()) })
	newService(t, store).atPeak(func(_ context.Context, tx *gorm.DB, n int64) error {
		_, err := tx.DB()
		return errors.Join(err, tx.Create(&effect{N: n}).Error)
	})
}

// tenantPool is the pool of a plugin that gives each transaction the tenant of its context.
type tenantPool struct{ *sql.DB }

func (p tenantPool) BeginTx(ctx context.Context, opts *sql.TxOptions) (*sql.Tx, error) {
	tx, err := p.DB.BeginTx(ctx, opts)
	if err == nil {
		_, err = tx.ExecContext(ctx, "SELECT set_config('app.tenant', $1, true)", cap.TenantFromContext(ctx))
	}
	return tx, err
}

func TestWrapperBeginsTheTransactionsOfHandlersAtAPeak(t *testing.T) {
	t.Parallel()
	s := newService(t, open(t, "postgres", nil))
	plain, err := s.store.DB().DB()
	harness.Must(t, err)
	s.store.DB().Statement.ConnPool = tenantPool{plain}
	s.atPeak(func(_ context.Context, tx *gorm.DB, n int64) error {
		return tx.Exec("INSERT INTO effects VALUES (?, current_setting('app.tenant', true))", n).Error
	})
	if n := harness.Int(t, s.store.DB(), "SELECT count(*) FROM effects WHERE tenant IS DISTINCT FROM 't' || n % 7"); n > 0 {
		t.Errorf("%d handlers had no tenant", n)
	}
}

// The handler's own slot is free by then, so these transactions need one like any other.
func TestTransactionsAfterAHandlersCommitLeaveAConnection(t *testing.T) {
	t.Parallel()
	s := newService(t, open(t, "postgres", nil))
	var committed atomic.Int64
	const messages = 2 * conns
	allCommitted := make(chan struct{})
	s.start(func(ctx context.Context, n int64) error {
		return errors.Join(s.record(ctx, n), cap.AfterCommit(ctx, func(ctx context.Context) {
			if committed.Add(1) == messages {
				close(allCommitted)
			}
			select {
			case <-allCommitted:
			case <-ctx.Done():
			}
			err := s.bus.JoinTx(ctx, func(ctx context.Context, _ cap.Tx) error {
				time.Sleep(200 * time.Millisecond)
				return s.db.WithContext(cap.ContextWithTx(ctx, cap.NoTx)).Create(&effect{N: -n}).Error
			})
			if err != nil {
				s.Errorf("message %d: %v", n, err)
			}
			s.handled.Add(1)
		}))
	}, messages)
	s.publishMany(messages)
	testwait.Eventually(t, "all functions have run", func() bool { return s.handled.Load() == 2*messages })
	s.published.Add(messages)
	s.expectEffects()
}
