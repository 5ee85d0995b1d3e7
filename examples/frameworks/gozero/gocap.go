package main

import (
	"context"
	"database/sql"
	"errors"
	"time"

	"github.com/go-sql-driver/mysql"
	"github.com/zeromicro/go-zero/core/stores/cache"
	"github.com/zeromicro/go-zero/core/stores/sqlx"
	"github.com/zeromicro/go-zero/rest"

	"github.com/capbus/gocap/cap"
)

// txConn makes each transaction a savepoint in that of a handler or of JoinTx, and passes it on in the context.
type txConn struct {
	sqlx.SqlConn

	bus  *cap.Bus
	pool *sql.DB
}

// newConn takes Store.ContextSQLDB. As with sqlx.NewMysql, duplicate keys do not open the breaker.
func newConn(bus *cap.Bus, pool *sql.DB) sqlx.SqlConn {
	isDuplicate := func(err error) bool { return errors.Is(err, &mysql.MySQLError{Number: 1062}) }
	return txConn{sqlx.NewSqlConnFromDB(pool, sqlx.WithAcceptable(isDuplicate)), bus, pool}
}

func (c txConn) TransactCtx(ctx context.Context, fn func(context.Context, sqlx.Session) error) error {
	if !cap.InTransaction(ctx) {
		return c.bus.JoinTx(ctx, func(ctx context.Context, _ cap.Tx) error { return c.TransactCtx(ctx, fn) })
	}
	tx, err := c.pool.BeginTx(ctx, nil)
	if err != nil {
		return err
	}
	defer tx.Rollback()
	if err := fn(cap.ContextWithTx(ctx, tx), sqlx.NewSessionFromTx(tx)); err != nil {
		return err
	}
	return tx.Commit()
}

// txCache is bypassed in a transaction, and evicts after the commit.
type txCache struct{ cache.Cache }

func (c txCache) DelCtx(ctx context.Context, keys ...string) error {
	return cap.AfterCommit(ctx, func(ctx context.Context) {
		_ = c.Cache.DelCtx(ctx, keys...) // go-zero logs and retries a failed eviction
	})
}

func (c txCache) TakeCtx(ctx context.Context, row any, key string, query func(any) error) error {
	if cap.InTransaction(ctx) {
		return query(row)
	}
	return c.Cache.TakeCtx(ctx, row, key, query)
}

func (c txCache) TakeWithExpireCtx(ctx context.Context, row any, key string, query func(any, time.Duration) error) error {
	if cap.InTransaction(ctx) {
		return query(row, 0)
	}
	return c.Cache.TakeWithExpireCtx(ctx, row, key, query)
}

func (c txCache) SetWithExpireCtx(ctx context.Context, key string, row any, expire time.Duration) error {
	if cap.InTransaction(ctx) {
		return nil
	}
	return c.Cache.SetWithExpireCtx(ctx, key, row, expire)
}

// allowStop gives the last requests and Bus.Stop their time, before go-zero kills the process.
func allowStop(c *rest.RestConf, bus *cap.Bus) {
	needed := c.Shutdown.WrapUpTime + time.Duration(c.Timeout)*time.Millisecond + bus.Options().StopTimeout
	c.Shutdown.WaitTime = max(c.Shutdown.WaitTime, needed+5*time.Second)
}
