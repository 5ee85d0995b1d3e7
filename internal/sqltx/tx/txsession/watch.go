package txsession

import (
	"github.com/capbus/gocap/internal/sqltx/database/sqlkind"
	"github.com/capbus/gocap/storage"
)

// Most handlers reach their transaction only through pools that follow the context. The Session then sees every
// statement and every error, so the store need not ask the database whether the transaction has ended.

// Watch is called by the owner before anything else has the transaction. The owner must call Expose later.
func (s *Session) Watch() { s.watched.Store(true) }

// Expose is called before application code gets the real transaction.
func (s *Session) Expose() { s.watched.Store(false) }

// IsIntact reports that nothing can have ended or aborted the transaction. It needs the turn, as in Finish.
func (s *Session) IsIntact() bool { return s.watched.Load() && !s.unusual }

// watch needs the turn.
func (s *Session) watch(r *request, err error) {
	if s.IsIntact() && (err != nil || !r.isOrdinary()) {
		s.unusual = true
	}
}

// isOrdinary reports whether a request only reads, locks or writes rows.
func (r *request) isOrdinary() bool {
	switch {
	case r.text == "": // A write is gocap's own. A read prepares a statement, with which lib/pq can begin a COPY.
		return r.kind == sqlkind.Write
	case r.kind != sqlkind.Read && r.kind != sqlkind.Lock && r.kind != sqlkind.Write:
		return false
	}
	return r.scope.Rules.Syntax() != sqlkind.MySQL || sqlkind.KeepsMySQLTx(r.text)
}

// Hider is optional on a storage.Tx whose Value calls Session.Expose.
type Hider interface {
	// HiddenValue is Value without that call.
	HiddenValue() any
}

// HiddenValue returns the Value of tx for a caller that runs all its statements through the Session, and passes
// the value to no other code. It does not unwrap tx, because a wrapper may have replaced the value.
func HiddenValue(tx storage.Tx) any {
	if hider, ok := tx.(Hider); ok {
		return hider.HiddenValue()
	}
	return tx.Value()
}
