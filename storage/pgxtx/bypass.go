package pgxtx

import (
	"context"
	"runtime"
	"strings"

	"github.com/jackc/pgx/v5"
	"github.com/jackc/pgx/v5/pgconn"

	"github.com/capbus/gocap/internal/sqltx/tx/ctxtx"
)

// acquired is notified that a pool has handed out conn. If the application has taken it in a handler or in a
// transaction of a bus, its writes bypass that transaction.
func acquired(ctx context.Context, conn *pgx.Conn) {
	escapes := ctxtx.From(ctx).Escapes
	if escapes != nil && acquiredByLibrary() {
		escapes = nil
	}
	s := stateOf(conn)
	if s == nil && escapes != nil {
		s = track(conn)
	}
	if s != nil {
		s.escapes.Store(escapes)
	}
}

// acquiredByLibrary reports whether the caller of the pool is pgxstore or database/sql. Their connections may be
// that of the transaction itself, whose context has the same values as the handler's.
func acquiredByLibrary() bool {
	var stack [24]uintptr
	frames := runtime.CallersFrames(stack[:runtime.Callers(3, stack[:])])
	for inPool, more := false, true; more; {
		var frame runtime.Frame
		frame, more = frames.Next()
		switch name := frame.Function; {
		case strings.HasPrefix(name, "github.com/jackc/pgx/v5/pgxpool."):
			inPool = true
		case inPool:
			return strings.HasPrefix(name, "github.com/jackc/pgx/v5/stdlib.") || strings.HasPrefix(name, "github.com/capbus/gocap/storage/pgxstore.")
		}
	}
	return true
}

// noteBypass is notified of the reply to a statement.
func (s *state) noteBypass(tag pgconn.CommandTag) {
	escapes := s.escapes.Load()
	if escapes == nil {
		return
	}
	switch verb, _, _ := strings.Cut(tag.String(), " "); verb {
	case "INSERT", "UPDATE", "DELETE", "MERGE", "COPY":
		escapes.Add(ctxtx.WrittenByPgx)
	}
}
