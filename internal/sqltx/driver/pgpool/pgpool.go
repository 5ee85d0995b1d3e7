// Package pgpool opens pgx connections with TCP keepalives, so that the server soon
// releases the locks of a vanished client. The default is usually two hours.
package pgpool

import (
	"context"
	"database/sql/driver"
	"errors"
	"maps"
	"slices"
	"strings"
	"sync/atomic"
	"time"

	"github.com/jackc/pgx/v5"
	"github.com/jackc/pgx/v5/pgconn"
	"github.com/jackc/pgx/v5/pgtype"
	"github.com/jackc/pgx/v5/stdlib"

	"github.com/capbus/gocap/internal/sqltx/driver/pglisten"
	"github.com/capbus/gocap/internal/sqltx/pool/conncheck"
)

// ConnectTimeout bounds the opening of a connection, unless the DSN has a
// connect_timeout. The pool opens those that are waited for one after the other: one
// that gets no answer must not keep the others for long.
const ConnectTimeout = 5 * time.Second

// readOnlyTransaction is what a standby answers to a change.
const readOnlyTransaction = "25006"

// takenAt is when a connection was opened or last taken, among the custom data of pgx.
const takenAt = "gocap.taken"

// openedAt is when the opening of a connection began, among the custom data of pgx.
const openedAt = "gocap.opened"

// opening is the key of the context value that carries that time to begin.
type opening struct{}

// direct is a key in the custom data of each connection that has no pooler.
const direct = "gocap.direct"

// settings are of a session, and make its server ask after 15 s of silence whether
// the client is still there, and give it up 15 s later; also when what it sends is
// not taken (PostgreSQL 12). On a Unix socket they do nothing.
// https://www.postgresql.org/docs/current/runtime-config-connection.html
func settings() map[string]string {
	return map[string]string{
		"tcp_keepalives_idle": "15", "tcp_keepalives_interval": "5", "tcp_keepalives_count": "3", "tcp_user_timeout": "30000",
	}
}

// Connector opens connections.
type Connector struct {
	driver.Connector

	pool *conncheck.Pool
	set  string         // statements for a new connection
	keep bool           // the driver prepares statements
	zone *time.Location // of timestamp columns; nil means UTC

	parsed Config // zero unless the connector was made from a DSN

	found, pooled atomic.Bool // a connection of the server itself; one of a pooler
}

// New returns a Connector for the driver's reading of a DSN, whose own settings stay. A
// connection that was idle is asked, at its next use, whether it still works. None is
// used again whose server has turned out to be read-only. trace, if it is there, returns
// a tracer that calls the next one.
func New(conn *pgx.ConnConfig, trace func(next pgx.QueryTracer) pgx.QueryTracer) *Connector {
	pool := new(conncheck.Pool)
	conn.Tracer = tracer{pool}
	if trace != nil {
		conn.Tracer = trace(conn.Tracer)
	}
	return connector(conn, pool)
}

// Keeps reports whether a statement stays prepared on its connection: the driver
// prepares, and no pooler such as PgBouncer is known to give the connection another
// session of the server for each transaction.
func (c *Connector) Keeps() bool { return c.keep && c.found.Load() && !c.pooled.Load() }

// Pooled reports whether any connection has led to a pooler.
func (c *Connector) Pooled() bool { return c.pooled.Load() }

// Reconnect replaces each connection before its next use, also one that is still being opened.
func (c *Connector) Reconnect() { c.pool.Moved() }

// Reuses implements idletrim.Connector.
func (c *Connector) Reuses() int64 { return c.pool.Reuses() }

// Connect implements driver.Connector.
func (c *Connector) Connect(ctx context.Context) (driver.Conn, error) {
	return c.Connector.Connect(context.WithValue(ctx, opening{}, time.Now()))
}

func connector(conn *pgx.ConnConfig, pool *conncheck.Pool) *Connector {
	if conn.ConnectTimeout == 0 {
		conn.ConnectTimeout = ConnectTimeout
	}
	c := &Connector{
		pool: pool,
		set:  missing(conn.RuntimeParams),
		keep: conn.DefaultQueryExecMode == pgx.QueryExecModeCacheStatement && conn.StatementCacheCapacity > 0,
	}
	reload := stdlib.OptionBeforeConnect(func(ctx context.Context, conn *pgx.ConnConfig) (err error) {
		c.parsed.Reload(conn)
		if c.parsed.BeforeConnect != nil {
			err = c.parsed.BeforeConnect(ctx, conn)
		}
		if ctx.Value(listening{}) != nil {
			pglisten.Configure(conn)
		}
		return err
	})
	c.Connector = stdlib.GetConnector(*conn, reload, stdlib.OptionAfterConnect(c.begin), stdlib.OptionShouldPing(func(ctx context.Context, p stdlib.ShouldPingParams) bool {
		opened, _ := p.Conn.PgConn().CustomData()[openedAt].(time.Time)
		if !pool.MovedSince(opened) && pool.Check(ctx, markTaken(p.Conn), p.Conn.Ping) == nil {
			return false
		}
		ended, end := context.WithCancel(ctx)
		end()
		_ = p.Conn.Close(ended) // waits for nothing
		return true             // it fails, and another connection is taken
	}))
	return c
}

// markTaken records that conn is taken now, and returns when it was last taken. A time derived
// from the driver's IdleDuration would be too late if the goroutine paused in between.
func markTaken(conn *pgx.Conn) time.Time {
	data := conn.PgConn().CustomData()
	last, _ := data[takenAt].(time.Time)
	data[takenAt] = time.Now()
	return last
}

// tracer notifies the pool of statements that have failed.
type tracer struct{ pool *conncheck.Pool }

// TraceQueryStart implements pgx.QueryTracer.
func (tracer) TraceQueryStart(ctx context.Context, _ *pgx.Conn, _ pgx.TraceQueryStartData) context.Context {
	return ctx
}

// TraceQueryEnd implements pgx.QueryTracer.
func (t tracer) TraceQueryEnd(_ context.Context, conn *pgx.Conn, data pgx.TraceQueryEndData) {
	if data.Err == nil {
		return
	}
	t.pool.Failed(data.Err)
	if conn.IsClosed() && !errors.Is(data.Err, context.Canceled) {
		t.pool.Lost()
	}
	var answer *pgconn.PgError
	if errors.As(data.Err, &answer) && answer.Code == readOnlyTransaction {
		t.pool.Moved()
	}
}

// missing sets what the DSN does not.
func missing(given map[string]string) string {
	var all []string
	values := settings()
	for _, name := range slices.Sorted(maps.Keys(values)) {
		if _, ok := given[name]; !ok {
			all = append(all, "SET "+name+" = "+values[name]+"; ")
		}
	}
	return strings.Join(all, "")
}

// begin prepares a new connection.
func (c *Connector) begin(ctx context.Context, conn *pgx.Conn) error {
	markTaken(conn)
	conn.PgConn().CustomData()[openedAt] = ctx.Value(opening{})
	if c.zone != nil {
		conn.TypeMap().RegisterType(&pgtype.Type{Name: "timestamp", OID: pgtype.TimestampOID, Codec: &pgtype.TimestampCodec{ScanLocation: c.zone}})
	}
	if err := setUp(ctx, conn.PgConn(), c.set); err != nil {
		return err
	}
	if IsDirect(conn) {
		c.found.Store(true)
	} else {
		c.pooled.Store(true)
	}
	return nil
}

// IsDirect reports whether a connection of a Connector or of SetUpSession is known to have no pooler.
func IsDirect(conn *pgx.Conn) bool { return conn.PgConn().CustomData()[direct] != nil }

// numberIn is the only value of the last answer.
func numberIn(results []*pgconn.Result) string {
	if len(results) == 0 {
		return ""
	}
	rows := results[len(results)-1].Rows
	if len(rows) != 1 || len(rows[0]) != 1 {
		return ""
	}
	return string(rows[0][0])
}
