package gormstore

import (
	"context"
	"database/sql"
	"errors"
	"sync"
	"sync/atomic"
	"time"

	"github.com/capbus/gocap/internal/sqltx/pool/connlimit"
	"github.com/capbus/gocap/internal/sqltx/pool/txlimit"
	"github.com/capbus/gocap/internal/sqltx/tx/nativetx"
	"github.com/capbus/gocap/storage/gormstore/internal/dialect"
)

// heartbeatConn dedicates a connection to heartbeats while there are members, so that
// an exhausted pool cannot make their leases expire.
type heartbeatConn struct {
	db     *sql.DB         // nil on SQLite, which prioritizes writes instead, and with a native driver
	native nativetx.Driver // has a connection outside its pool
	turns  *connlimit.Limiter

	suspect atomic.Bool  // see distrust
	expired atomic.Int64 // the pool's MaxLifetimeClosed at the latest heartbeat

	mu      sync.Mutex // locked before dedications.mu
	members int
	counted bool      // it is among dedications
	conn    *sql.Conn // nil: none, or it is in use
}

// connsPerDedicated is the pool size needed for each dedicated connection.
const connsPerDedicated = 4

// dedicationCounts counts the dedicated connections of each pool, so that several
// stores cannot exhaust it.
type dedicationCounts struct {
	mu sync.Mutex
	of map[*sql.DB]int
	// MaxTx allows for one dedication. Each further one occupies the slot of a transaction, so that
	// a connection remains for other statements.
	slots map[*sql.DB][]*txlimit.Slots
}

//nolint:gochecknoglobals // stores on one pool know nothing of each other
var dedications = dedicationCounts{of: make(map[*sql.DB]int), slots: make(map[*sql.DB][]*txlimit.Slots)}

// take releases a previous dedication, and makes a new one if it is wanted and the
// pool is large enough.
func (r *dedicationCounts) take(db *sql.DB, had, wants bool) bool {
	limit := db.Stats().MaxOpenConnections
	r.mu.Lock()
	defer r.mu.Unlock()
	n := r.of[db]
	if had {
		n--
	}
	has := wants && (limit == 0 || (n+1)*connsPerDedicated <= limit)
	if has && limit > 0 && len(r.slots[db]) < n {
		has = r.occupySlot(db, limit)
	}
	if has {
		n++
	}
	if slots := r.slots[db]; len(slots) > max(n-1, 0) {
		slots[0].Leave(txlimit.Heartbeat)
		r.slots[db] = slots[1:]
	}
	r.of[db] = n
	if n == 0 {
		delete(r.of, db)
		delete(r.slots, db)
	}
	return has
}

// occupySlot reports false if transactions use all slots. The next heartbeat then tries again.
func (r *dedicationCounts) occupySlot(db *sql.DB, conns int) bool {
	slots := txlimit.OfPool(txlimit.SQLPool(db), dialect.TxLimit(conns))
	if _, entered := slots.TryEnter(txlimit.Heartbeat); !entered {
		return false
	}
	r.slots[db] = append(r.slots[db], slots)
	return true
}

func newHeartbeatConn(db *sql.DB, native nativetx.Driver, d dialect.Dialect) *heartbeatConn {
	if !d.Capabilities().Autocommit || native != nil {
		db = nil
	}
	return &heartbeatConn{db: db, native: native, turns: connlimit.New(1)}
}

// dedicated reports whether heartbeats have a connection of their own. It returns the connection if the
// application has shrunk the pool.
func (h *heartbeatConn) dedicated() bool {
	if h.db == nil {
		return h.native != nil
	}
	h.mu.Lock()
	conn := h.dedicate()
	counted := h.counted
	h.mu.Unlock()
	if conn != nil {
		_ = conn.Close() // it only gives the connection back
	}
	return counted
}

// dedicate updates the dedication, and returns the connection if it was lost. The
// caller holds h.mu.
func (h *heartbeatConn) dedicate() (unwanted *sql.Conn) {
	if h.db == nil {
		return nil
	}
	if h.counted = dedications.take(h.db, h.counted, h.members > 0); !h.counted {
		unwanted, h.conn = h.conn, nil
	}
	return unwanted
}

// join takes the connection before the first heartbeat, when requests may have filled the pool.
func (h *heartbeatConn) join(ctx context.Context, wait time.Duration) {
	h.mu.Lock()
	h.members++
	missing := h.conn == nil && h.members == 1
	h.mu.Unlock()
	if !missing || h.db == nil || !h.dedicated() {
		return
	}
	ctx, cancel := context.WithTimeout(ctx, wait)
	defer cancel()
	if conn, err := h.db.Conn(ctx); err == nil { // otherwise the first heartbeat tries again
		h.keep(conn)
	}
}

// leave closes the connection when the last member has left.
func (h *heartbeatConn) leave() error {
	h.mu.Lock()
	h.members--
	conn, last := h.dedicate(), h.members == 0
	h.mu.Unlock()
	if last && h.native != nil {
		h.native.CloseHeartbeat()
	}
	if conn == nil {
		return nil
	}
	return conn.Close()
}

// close releases the connection even if members remain.
func (h *heartbeatConn) close() error {
	h.mu.Lock()
	h.members = -1 << 31
	conn := h.dedicate()
	h.mu.Unlock()
	if conn == nil {
		return nil
	}
	return conn.Close()
}

// beat runs a statement on the connection, or on another one from the pool when
// that is broken or in use.
func (h *heartbeatConn) beat(ctx context.Context, q dialect.Query) (int64, error) {
	if h.native != nil {
		return h.native.Heartbeat(ctx, q.Text, q.Args...)
	}
	h.mu.Lock()
	conn := h.conn
	h.conn = nil
	h.mu.Unlock()
	if conn != nil {
		conn = h.followPool(ctx, conn)
		if n, err := h.first(ctx, q, conn); err == nil {
			h.keep(conn)
			return n, nil
		}
		_ = conn.Close() // what is wrong with it shows on the next one, too
	}
	conn, err := h.db.Conn(ctx)
	if err != nil {
		return 0, err
	}
	n, err := q.Affected(ctx, conn)
	if err != nil {
		return 0, errors.Join(err, conn.Close())
	}
	h.keep(conn)
	return n, nil
}

// distrust makes the next heartbeat use another connection. It is called when the database does not know a
// lease as live, which it would not if the heartbeats still went to a server that the pool has left.
func (h *heartbeatConn) distrust() { h.suspect.Store(true) }

// followPool exchanges conn after distrust, or if other connections have reached the pool's lifetime, which
// does not apply to one that is in use. It keeps conn if the pool has no other in time.
func (h *heartbeatConn) followPool(ctx context.Context, conn *sql.Conn) *sql.Conn {
	expired := h.db.Stats().MaxLifetimeClosed
	outlived := h.expired.Swap(expired) != expired
	suspect := h.suspect.Swap(false)
	if !outlived && !suspect {
		return conn
	}
	if end, ok := ctx.Deadline(); ok {
		quarter, cancel := context.WithTimeout(ctx, time.Until(end)/4)
		defer cancel()
		ctx = quarter
	}
	other, err := h.db.Conn(ctx)
	if err != nil {
		return conn
	}
	_ = conn.Close() // it only gives the connection back
	return other
}

// first leaves half of the time for a retry, in case the network has silently dropped
// this connection.
func (h *heartbeatConn) first(ctx context.Context, q dialect.Query, conn *sql.Conn) (int64, error) {
	if end, ok := ctx.Deadline(); ok {
		half, cancel := context.WithTimeout(ctx, time.Until(end)/2)
		defer cancel()
		ctx = half
	}
	return q.Affected(ctx, conn)
}

// keep stores the connection for the next beat, if there is to be one.
func (h *heartbeatConn) keep(conn *sql.Conn) {
	h.mu.Lock()
	if h.conn == nil && h.counted {
		h.conn, conn = conn, nil
	}
	h.mu.Unlock()
	if conn != nil {
		_ = conn.Close() // it only gives the connection back
	}
}
