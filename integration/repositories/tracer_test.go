package repositories

import (
	"context"
	"database/sql"
	"errors"
	"strconv"
	"sync/atomic"
	"testing"
	"time"

	"github.com/jackc/pgx/v5"
	"github.com/jackc/pgx/v5/multitracer"
	"github.com/jackc/pgx/v5/pgconn"

	"github.com/capbus/gocap/storage/postgres"
)

// echo is a way in which a tracer can ask the server to return a number.
type echo func(ctx context.Context, conn *pgconn.PgConn, number string) *pgconn.Result

func echoes() map[string]echo {
	return map[string]echo{
		"ExecParams": func(ctx context.Context, conn *pgconn.PgConn, number string) *pgconn.Result {
			return conn.ExecParams(ctx, "SELECT $1::int", [][]byte{[]byte(number)}, nil, nil, nil).Read()
		},
		"ExecPrepared": func(ctx context.Context, conn *pgconn.PgConn, number string) *pgconn.Result {
			const name = "echo"
			if conn.CustomData()[name] == nil {
				if _, err := conn.Prepare(ctx, name, "SELECT $1::int", nil); err != nil {
					return &pgconn.Result{Err: err}
				}
				conn.CustomData()[name] = true
			}
			return conn.ExecPrepared(ctx, name, [][]byte{[]byte(number)}, nil, nil).Read()
		},
		"Exec": func(ctx context.Context, conn *pgconn.PgConn, number string) *pgconn.Result {
			results, err := conn.Exec(ctx, "SELECT "+number).ReadAll()
			if err != nil {
				return &pgconn.Result{Err: err}
			}
			return results[0]
		},
	}
}

// echoingTracer runs a statement of its own before and after each one in a transaction, and checks its result.
type echoingTracer struct {
	t     *testing.T
	echo  echo
	calls atomic.Int64
}

func (e *echoingTracer) TraceQueryStart(ctx context.Context, conn *pgx.Conn, _ pgx.TraceQueryStartData) context.Context {
	e.check(ctx, conn.PgConn())
	return ctx
}

func (e *echoingTracer) TraceQueryEnd(ctx context.Context, conn *pgx.Conn, _ pgx.TraceQueryEndData) {
	e.check(ctx, conn.PgConn())
}

func (e *echoingTracer) TracePrepareStart(ctx context.Context, conn *pgx.Conn, _ pgx.TracePrepareStartData) context.Context {
	e.check(ctx, conn.PgConn())
	return ctx
}

func (*echoingTracer) TracePrepareEnd(context.Context, *pgx.Conn, pgx.TracePrepareEndData) {}

func (e *echoingTracer) check(ctx context.Context, conn *pgconn.PgConn) {
	if conn.TxStatus() != 'T' || conn.IsClosed() {
		return
	}
	number := strconv.FormatInt(e.calls.Add(1), 10)
	result := e.echo(context.WithoutCancel(ctx), conn, number)
	if result.Err != nil || len(result.Rows) != 1 || string(result.Rows[0][0]) != number {
		e.t.Errorf("the tracer has asked for %s, and got %q with the error %v", number, result.Rows, result.Err)
	}
}

func TestTracerCanRunStatementsOfItsOwn(t *testing.T) {
	t.Parallel()
	installations := map[string]func(*postgres.Config, pgx.QueryTracer){
		"Config.Tracer": func(cfg *postgres.Config, tracer pgx.QueryTracer) { cfg.Tracer = tracer },
		"BeforeConnect": func(cfg *postgres.Config, tracer pgx.QueryTracer) {
			tap := cfg.BeforeConnect
			cfg.BeforeConnect = func(ctx context.Context, c *pgx.ConnConfig) error {
				c.Tracer = multitracer.New(c.Tracer, tracer)
				return tap(ctx, c)
			}
		},
	}
	for place, install := range installations {
		for call, echo := range echoes() {
			t.Run(place+"/"+call, func(t *testing.T) {
				t.Parallel()
				tracer := &echoingTracer{t: t, echo: echo}
				s := &site{T: t, kind: "tapped cache_statement"}
				s.store = openTapped(t, s.kind, &s.tap, func(cfg *postgres.Config) { install(cfg, tracer) })
				s.prepare()
				s.start()
				write := func(ctx context.Context) error {
					return errors.Join(s.gorm.WithContext(ctx).Create(&item{1}).Error, s.read(ctx, 7), insert(ctx, s.sql, 2))
				}
				s.commits("in a retry", write, 1, 2)
				s.handle("run", write)
				s.expect("in the first attempt", "", 1, 2)
				if tracer.calls.Load() == 0 {
					t.Error("the tracer has run no statement")
				}
			})
		}
	}
}

// auditingTracer runs a transaction on another connection when a handler's begins, with the same context.
type auditingTracer struct {
	site    *site
	audited atomic.Bool
}

func (a *auditingTracer) TraceQueryStart(ctx context.Context, _ *pgx.Conn, data pgx.TraceQueryStartData) context.Context {
	if data.SQL == "begin isolation level serializable" && a.audited.CompareAndSwap(false, true) {
		pool, err := a.site.store.DB().DB()
		var tx *sql.Tx
		if err == nil {
			tx, err = pool.BeginTx(ctx, nil)
		}
		if err == nil {
			_, err = tx.ExecContext(ctx, "INSERT INTO items VALUES ($1)", 2002)
			err = errors.Join(err, tx.Rollback())
		}
		if err != nil {
			a.site.Error(err)
		}
	}
	return ctx
}

func (*auditingTracer) TraceQueryEnd(context.Context, *pgx.Conn, pgx.TraceQueryEndData) {}

// If both connections deferred BEGIN, they would record their results in the same place.
func TestTracersOwnTransactionIsNotTakenForTheHandlers(t *testing.T) {
	t.Parallel()
	s := &site{T: t, kind: "tapped exec"}
	tracer := &auditingTracer{site: s}
	s.store = openTapped(t, s.kind, &s.tap, func(cfg *postgres.Config) { cfg.Tracer = tracer })
	s.prepare()
	s.start()
	s.handle("serializable", func(ctx context.Context) error { return s.gorm.WithContext(ctx).Create(&item{1}).Error })
	s.expect("a write", "", 1)
	if !s.tap.sentTogether("2002") || s.tap.sentTogether("begin", "2002") {
		t.Error("the tracer's transaction must send its BEGIN alone")
	}
}

// limitingTracer gives each statement a context that ends with it, as a tracer that sets timeouts does.
type limitingTracer struct{}

type cancelKey struct{}

func (limitingTracer) TraceQueryStart(ctx context.Context, _ *pgx.Conn, _ pgx.TraceQueryStartData) context.Context {
	ctx, cancel := context.WithTimeout(ctx, time.Hour)
	return context.WithValue(ctx, cancelKey{}, cancel)
}

func (limitingTracer) TraceQueryEnd(ctx context.Context, _ *pgx.Conn, _ pgx.TraceQueryEndData) {
	ctx.Value(cancelKey{}).(context.CancelFunc)()
}

func TestTracerCanEndTheContextOfEachStatement(t *testing.T) {
	t.Parallel()
	s := &site{T: t, kind: "tapped cache_statement"}
	s.store = openTapped(t, s.kind, &s.tap, func(cfg *postgres.Config) { cfg.Tracer = limitingTracer{} })
	s.prepare()
	s.start()
	s.delayBegin(50 * time.Millisecond)
	var calls atomic.Int64
	s.handle("serializable", func(ctx context.Context) error {
		calls.Add(1)
		return errors.Join(s.gorm.WithContext(ctx).Create(&item{1}).Error, s.read(ctx, 7))
	})
	s.expect("a write", "", 1)
	if calls.Load() != 1 {
		t.Errorf("%d calls", calls.Load())
	}
}
