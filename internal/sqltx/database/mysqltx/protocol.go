package mysqltx

import "context"

// A server returns the rows of a text as text, in which a FLOAT has only six digits. A program that writes such a row
// back changes its data. The rows of a prepared statement are exact, but cost a round trip more.

// Protocol is how a query is sent. Its context carries the choice through gorm and database/sql.
type Protocol uint8

// The protocols.
const (
	// Default leaves the choice to the pool.
	Default Protocol = iota
	// AsText is for gocap's own queries, which read no FLOAT. The pool of mysql.Open does not prepare them.
	AsText
	// Prepared is for a query that the application has asked to prepare. A pool that follows the context would send its text.
	Prepared
)

type protocolKey struct{}

// WithProtocol returns a context for queries.
func WithProtocol(ctx context.Context, p Protocol) context.Context {
	if ProtocolOf(ctx) == p {
		return ctx
	}
	return context.WithValue(ctx, protocolKey{}, p)
}

// ProtocolOf returns the last argument of WithProtocol.
func ProtocolOf(ctx context.Context) Protocol {
	p, _ := ctx.Value(protocolKey{}).(Protocol)
	return p
}

// RefusesToPrepare reports whether a statement should be sent as a text after this error of preparing it. The server
// refuses too many arguments or statements, and placeholders in some places. If the statement is simply wrong, the text
// gets the same error. That is not so after a wait for a lock, which may also have ended the transaction.
func RefusesToPrepare(err error) bool {
	const lockWaitTimeout, interrupted, connectionKilled, mariaDBTimeout, mysqlTimeout = 1205, 1317, 1927, 1969, 3024
	switch numberOf(err) {
	case 0, lockWaitTimeout, interrupted, connectionKilled, mariaDBTimeout, mysqlTimeout:
		return false
	}
	return !IsConflict(err)
}
