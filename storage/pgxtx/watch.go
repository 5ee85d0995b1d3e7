package pgxtx

import (
	"strings"
	"sync/atomic"

	"github.com/jackc/pgx/v5"
	"github.com/jackc/pgx/v5/pgconn"

	"github.com/capbus/gocap/internal/sqltx/tx/ctxtx"
	"github.com/capbus/gocap/storage"
	"github.com/capbus/gocap/storage/internal/txend"
)

// dataKey locates the state in a connection's custom data. Keeping it there needs no
// lock across connections and no cleanup.
const dataKey = "github.com/capbus/gocap/storage/pgxtx"

// state is what a Tracer knows of a connection.
type state struct {
	open    atomic.Pointer[watch]         // of the transaction that the connection is in; nil: it is not watched
	escapes atomic.Pointer[ctxtx.Escapes] // of the transaction that its writes bypass, or nil
}

// watch holds the callbacks for the end of a transaction. The goroutine that ends it calls them, before its Commit or
// Rollback returns. Nobody does if the connection is closed by hand and never used again; then nothing was committed.
type watch struct {
	txend.Notifier

	// several: there may have been statements whose tags were not seen, so that
	// the last one does not show what became of the transaction.
	several bool
}

// stateOf returns nil for a connection that no Tracer has seen. Unlike a check of the
// config's type, this also works for a wrapped Tracer.
func stateOf(conn *pgx.Conn) *state {
	s, _ := conn.PgConn().CustomData()[dataKey].(*state)
	return s
}

// track gives a connection its state. It returns nil if the connection can hold none.
func track(conn *pgx.Conn) *state {
	data := conn.PgConn().CustomData()
	if data == nil {
		return nil
	}
	s := &state{}
	data[dataKey] = s
	return s
}

// watchOf returns the watch of the transaction that conn is in; nil if its end
// will not be reported.
func watchOf(conn *pgx.Conn) *watch {
	s := stateOf(conn)
	if s == nil {
		return nil
	}
	w := s.open.Load()
	if w == nil {
		w = &watch{}
		s.open.Store(w)
	}
	return w
}

func (s *state) end(w *watch, committed bool) {
	s.open.CompareAndSwap(w, nil)
	w.Tell(committed)
}

// endOf returns the notifier for conn's current transaction, or nil if conn has no
// transaction or no Tracer. Call it from the goroutine that uses conn.
func endOf(conn *pgx.Conn) storage.EndNotifier {
	if s := conn.PgConn().TxStatus(); s == idle {
		return nil
	}
	if w := watchOf(conn); w != nil {
		return w
	}
	return nil
}

// watched returns the watch of the transaction that conn was last known to be
// in; nil for w: there is nothing to do.
func watched(conn *pgx.Conn) (s *state, w *watch) {
	if s = stateOf(conn); s != nil {
		w = s.open.Load()
	}
	return s, w
}

// before is notified of a command that is about to be sent.
func before(conn *pgx.Conn, text string) {
	s, w := watched(conn)
	switch {
	case w == nil:
	case conn.PgConn().TxStatus() == idle: // it was ended beside the Tracer, through PgConn
		s.end(w, true)
	case strings.IndexByte(text, ';') >= 0:
		w.several = true
	}
}

// beforeBatch is notified of a batch that is about to be sent.
func beforeBatch(conn *pgx.Conn, b *pgx.Batch) {
	if _, w := watched(conn); w == nil {
		return
	}
	for _, q := range b.QueuedQueries {
		before(conn, q.SQL)
	}
}

// afterBatch is notified that a batch is over. With an error, answers to parts of
// it may have been left out.
func afterBatch(conn *pgx.Conn, err error) {
	if _, w := watched(conn); w != nil && err != nil {
		w.several = true
	}
	after(conn, pgconn.CommandTag{}, err)
}

// after is notified of the reply to a command.
func after(conn *pgx.Conn, tag pgconn.CommandTag, err error) {
	s, w := watched(conn)
	pg := conn.PgConn()
	if s == nil {
		track(conn)
		return
	}
	s.noteBypass(tag)
	switch {
	case w == nil:
	case pg.IsClosed(), tag.String() == "COMMIT": // the latter may have begun the next, with AND CHAIN
		s.end(w, true)
	case pg.TxStatus() == idle:
		s.end(w, err != nil || w.several || tag.String() != "ROLLBACK")
	}
}

// released is notified that a pool gets conn back. One that is in a transaction is
// closed by the pool, which rolls back.
func released(conn *pgx.Conn) {
	if s, w := watched(conn); w != nil {
		pg := conn.PgConn()
		s.end(w, pg.IsClosed() || pg.IsBusy() || pg.TxStatus() == idle)
	}
}
