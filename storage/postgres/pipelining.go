package postgres

import "github.com/capbus/gocap/internal/sqltx/driver/pgahead"

// Pipelining says on which connections a handler's BEGIN, savepoints and success are sent together with other
// statements, which saves their round trips. A proxy must keep the replies to such statements in order.
type Pipelining int

const (
	// PipeliningDirect pipelines unless the connection leads to a pooler that gives its clients process ids of its
	// own, as PgBouncer does. A plain TCP proxy passes on the server's id, so it counts as direct. Pgpool-II passes
	// on the id of its last node, so it counts as direct unless that node is a standby.
	PipeliningDirect Pipelining = iota

	// PipeliningOff gives each statement a round trip of its own. Use it behind a proxy that gocap has not been
	// tested with, and behind a tunnel that leaves Nagle's algorithm on.
	PipeliningOff

	// PipeliningBehindPooler is PipeliningDirect, and also pipelines savepoints and the success behind a pooler.
	// Use it for PgBouncer. Other poolers may lose or mix up the replies.
	PipeliningBehindPooler
)

// install returns a hook that prepares each connection for p, and calls next unless that is nil.
func (p Pipelining) install(next connectHook) connectHook {
	switch p {
	case PipeliningDirect:
		return pgahead.BeforeConnect(pgahead.Direct, next)
	case PipeliningBehindPooler:
		return pgahead.BeforeConnect(pgahead.AlsoPooled, next)
	case PipeliningOff:
	}
	return next
}
