package main

import (
	"context"
	"errors"
	"regexp"
	"testing"

	"github.com/alicebob/miniredis/v2"
	"github.com/go-sql-driver/mysql"
	"github.com/zeromicro/go-zero/core/stores/cache"
	"github.com/zeromicro/go-zero/core/stores/redis"
	"github.com/zeromicro/go-zero/core/stores/sqlc"
	"github.com/zeromicro/go-zero/core/stores/sqlx"
	"github.com/zeromicro/go-zero/core/syncx"

	"github.com/capbus/gocap/cap"
	"github.com/capbus/gocap/cap/captest"
	"github.com/capbus/gocap/examples/frameworks/internal/demo"
	"github.com/capbus/gocap/examples/frameworks/internal/servicetest"
	"github.com/capbus/gocap/subscribe"
)

func newCache(t *testing.T) cache.Cache {
	t.Helper()
	client := redis.MustNewRedis(redis.RedisConf{Host: miniredis.RunT(t).Addr(), Type: redis.NodeType, NonBlock: true})
	return cache.NewNode(client, syncx.NewSingleFlight(), cache.NewStat(t.Name()), sqlc.ErrNotFound)
}

func TestReaderBeforeTheCommitLeavesNoOldValue(t *testing.T) {
	t.Parallel()
	for _, c := range []struct {
		name string
		rows cache.Cache
		want int
	}{{"txCache", txCache{newCache(t)}, 120}, {"plain cache", newCache(t), 110}} {
		t.Run(c.name, func(t *testing.T) {
			t.Parallel()
			db := servicetest.NewDatabase(t, "mariadb")
			var conn sqlc.CachedConn
			bus, _ := db.StartBus(subscribe.To("deposit", func(ctx context.Context, d demo.Deposit) error {
				if err := add(ctx, conn, d); err != nil {
					return err
				}
				_, err := balance(t.Context(), conn, d.Account) // this stands for a concurrent request
				return err
			}))
			conn = sqlc.NewConnWithCache(newConn(bus, db.ContextSQLDB()), c.rows)
			for range 2 {
				servicetest.Must(t, bus.Publish(t.Context(), cap.NoTx, "deposit", demo.Deposit{Account: "checking", Cents: 10}))
				captest.Drain(t, bus)
			}
			db.Want(c.want, "SELECT cents FROM accounts WHERE id = 'checking'")
			if cents, err := balance(t.Context(), conn, "checking"); cents != c.want || err != nil {
				t.Errorf("the cached balance is %d, %v; want %d", cents, err, c.want)
			}
		})
	}
}

func TestTransactionFillsNoCacheEntry(t *testing.T) {
	t.Parallel()
	db := servicetest.NewDatabase(t, "sqlite")
	bus, _ := db.StartBus()
	conn := sqlc.NewConnWithCache(newConn(bus, db.ContextSQLDB()), txCache{newCache(t)})
	servicetest.Must(t, bus.JoinTx(t.Context(), func(ctx context.Context, _ cap.Tx) error {
		cents, err := balance(ctx, conn, "checking")
		byIndex := func(ctx context.Context, conn sqlx.SqlConn, v any) (any, error) {
			return "savings", conn.QueryRowCtx(ctx, v, "SELECT cents FROM accounts WHERE id = 'savings'")
		}
		return errors.Join(err, conn.QueryRowIndexCtx(ctx, &cents, "index", func(id any) string { return cacheKey(id.(string)) }, byIndex, nil))
	}))
	for _, key := range []string{cacheKey("checking"), cacheKey("savings"), "index"} {
		var value any
		if err := conn.GetCacheCtx(t.Context(), key, &value); !errors.Is(err, sqlc.ErrNotFound) {
			t.Errorf("the cache has %s = %v, %v", key, value, err)
		}
	}
}

func TestDuplicateKeysDoNotOpenTheBreaker(t *testing.T) {
	t.Parallel()
	db := servicetest.NewDatabase(t, "mariadb")
	bus, _ := db.StartBus()
	conn := newConn(bus, db.ContextSQLDB())
	for range 100 {
		_, err := conn.ExecCtx(t.Context(), "INSERT INTO accounts VALUES ('checking', 0)")
		if !errors.Is(err, &mysql.MySQLError{Number: 1062}) {
			t.Fatalf("got %v, want a duplicate key", err)
		}
	}
}

func TestPlainTransactCtxIsRefused(t *testing.T) {
	t.Parallel()
	db := servicetest.NewDatabase(t, "mariadb")
	conn := sqlx.NewSqlConnFromDB(db.ContextSQLDB())
	write := func(ctx context.Context, session sqlx.Session) error {
		_, err := session.ExecCtx(ctx, "INSERT INTO receipts VALUES ('d1')")
		return err
	}
	publish := func(ctx context.Context, session sqlx.Session) error { return cap.Publish(ctx, session, "done", 0) }
	bus, output := db.StartBus(
		subscribe.To("done", func(context.Context, int) error { return nil }),
		subscribe.To("run", func(ctx context.Context, _ int) error {
			return errors.Join(
				conn.TransactCtx(ctx, write),
				conn.TransactCtx(ctx, publish),
				demo.FailFirstAttempt(ctx))
		}, subscribe.FailedRetryCount(2)))
	servicetest.Must(t, bus.Publish(t.Context(), cap.NoTx, "run", 0))
	captest.Drain(t, bus)
	db.Want(0, "SELECT count(*) FROM receipts")
	db.Want(0, "SELECT count(*) FROM cap_published WHERE name = 'done'")
	db.Want(1, "SELECT retries FROM cap_received")
	refusal := regexp.MustCompile(`failed permanently.*begun without the context.*called at .*/gocap_test.go:`)
	if !refusal.MatchString(output.String()) {
		t.Errorf("no refusal names this file:\n%s", output)
	}
}

func TestMessagesFollowTransactCtx(t *testing.T) {
	t.Parallel()
	servicetest.MessagesFollow(t, func(_ *testing.T, db *servicetest.Database, bus *cap.Bus) servicetest.Transact {
		conn := newConn(bus, db.ContextSQLDB())
		return func(ctx context.Context, statement string, then func(context.Context) error) error {
			return conn.TransactCtx(ctx, func(ctx context.Context, session sqlx.Session) error {
				_, err := session.ExecCtx(ctx, statement)
				return errors.Join(err, then(ctx))
			})
		}
	})
}

func TestTransactCtxOfARequestEvictsAfterTheCommit(t *testing.T) {
	t.Parallel()
	db := servicetest.NewDatabase(t, "mariadb")
	bus, _ := db.StartBus()
	conn := sqlc.NewConnWithCache(newConn(bus, db.ContextSQLDB()), txCache{newCache(t)})
	servicetest.Must(t, conn.TransactCtx(t.Context(), func(ctx context.Context, session sqlx.Session) error {
		servicetest.Must(t, add(ctx, conn.WithSession(session), demo.Deposit{Account: "checking", Cents: 10}))
		_, err := balance(t.Context(), conn, "checking") // this stands for a concurrent request
		return err
	}))
	if cents, err := balance(t.Context(), conn, "checking"); cents != 110 || err != nil {
		t.Errorf("the cached balance is %d, %v; want 110", cents, err)
	}
}
