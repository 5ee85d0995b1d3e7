package gormstore

import (
	"context"
	"database/sql"
	"fmt"

	"gorm.io/gorm"

	"github.com/capbus/gocap/storage/gormstore/internal/dialect"
)

func (s *Store) beginTx(ctx context.Context) (dialect.Tx, error) {
	if tx, err := s.beginOnLoan(ctx); tx != nil || err != nil {
		return tx, err
	}
	return s.beginWith(ctx, s.d.TxOptions())
}

// beginWith begins a transaction in whichever of gorm's two ways the pool supports.
func (s *Store) beginWith(ctx context.Context, opts *sql.TxOptions) (dialect.Tx, error) {
	var begun gorm.ConnPool
	var err error
	switch p := s.pool.(type) {
	case gorm.TxBeginner:
		begun, err = p.BeginTx(ctx, opts)
	case gorm.ConnPoolBeginner:
		begun, err = p.BeginTx(ctx, opts)
	}
	if err != nil {
		return nil, err
	}
	tx, ok := begun.(dialect.Tx)
	if !ok {
		return nil, fmt.Errorf("BeginTx of %T returned a %T, which has no Commit and Rollback", s.pool, begun)
	}
	return tx, nil
}

// session pins one connection until release is called. Where a wrapper hides
// the *sql.DB, only a transaction can do that. It outlives ctx, so that the caller
// can restore the session's state before the connection returns to the pool.
func (s *Store) session(ctx context.Context) (c gorm.ConnPool, release func() error, err error) {
	if s.sqlDB != nil {
		c, err := s.sqlDB.Conn(ctx)
		if err != nil {
			return nil, nil, err
		}
		return c, c.Close, nil
	}
	life, cancel := context.WithCancel(context.WithoutCancel(ctx))
	stop := context.AfterFunc(ctx, cancel)
	tx, err := s.beginTx(life)
	stop()
	if err != nil {
		cancel()
		return nil, nil, err
	}
	return tx, func() error {
		defer cancel()
		return s.commit(ctx, tx)
	}, nil
}

// storePool implements dialect.Pool.
type storePool struct {
	dialect.Conn

	s *Store
}

func (s *Store) database() dialect.Pool { return storePool{s.own, s} }

func (p storePool) Begin(ctx context.Context) (dialect.Tx, error) { return p.s.beginTx(ctx) }

func (p storePool) InTx(ctx context.Context, f func(context.Context, dialect.Conn) error) error {
	return p.s.inTx(ctx, f)
}

func (p storePool) Single() bool {
	return p.s.sqlDB != nil && p.s.sqlDB.Stats().MaxOpenConnections == 1
}

func (p storePool) Session(ctx context.Context) (gorm.ConnPool, func() error, error) {
	return p.s.session(ctx)
}
