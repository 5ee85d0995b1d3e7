// Package mysqltx holds what the SQL store, its MySQL pool and the SQL tracker know of a transaction on MySQL or MariaDB.
package mysqltx

import "github.com/capbus/gocap/internal/sqltx/database/dberror"

// Guard is the first statement of a transaction that the store begins for application code.
const Guard = "SAVEPOINT cap_inbox"

// CheckGuard fails if that transaction has ended.
const CheckGuard = "RELEASE " + Guard

// Probe and then CheckProbe fail unless some transaction is open or autocommit is off.
const (
	Probe      = "SAVEPOINT cap_probe"
	CheckProbe = "RELEASE " + Probe
)

// Nested and a number make the savepoint that package txsession sets for a repository's transaction.
const Nested = "SAVEPOINT cap_nested_"

// Watched marks the connections of the store's MySQL pool, which refuse the statements that follow a hidden deadlock.
type Watched interface{ WatchesTx() }

// RefusesSavepoints recognizes the reply in an open transaction that has used an engine without savepoints, such as Aria.
func RefusesSavepoints(err error) bool {
	const notSupportedByEngine = 1178
	number, _, _ := dberror.MySQL(err)
	return number == notSupportedByEngine
}
