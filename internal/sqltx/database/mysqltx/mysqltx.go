// Package mysqltx holds what the SQL store, its MySQL pool and the SQL tracker know of a transaction on MySQL or MariaDB.
package mysqltx

// Errors of the server.
const (
	changedSinceRead     = 1020 // under snapshot isolation
	syntaxError          = 1064
	notSupportedByEngine = 1178
	unknownVariable      = 1193
	deadlock             = 1213
	notSupported         = 1235
	cannotPrepare        = 1295
	noSavepoint          = 1305
	inTransaction        = 1568 // a setting cannot be changed in one
	signalled            = 1644
	outOfRange           = 1690
	rolledBackInGroup    = 3101 // by another member of a replication group
	rollbackOnly         = 4060 // MariaDB has hidden a deadlock earlier in the statement
)

// Probe and then CheckProbe fail unless some transaction is open or autocommit is off.
const (
	Probe      = "SAVEPOINT cap_probe"
	CheckProbe = "RELEASE " + Probe
)

// Watched marks the connections of the store's MySQL pool, which refuse the statements that follow a hidden deadlock.
type Watched interface{ WatchesTx() }

// RefusesSavepoints recognizes the reply in an open transaction that has used an engine without savepoints, such as Aria.
func RefusesSavepoints(err error) bool { return numberOf(err) == notSupportedByEngine }

// RefusesSyntax reports whether the server, or a proxy, does not understand a statement.
func RefusesSyntax(err error) bool {
	return numberOf(err) == syntaxError || numberOf(err) == notSupported
}

// LacksSavepoint recognizes the reply to the release of a savepoint that does not exist.
func LacksSavepoint(err error) bool { return numberOf(err) == noSavepoint }

// IsConflict reports whether the server has rolled a transaction back in favour of another.
func IsConflict(err error) bool {
	number := numberOf(err)
	return number == changedSinceRead || number == deadlock || number == rolledBackInGroup || number == rollbackOnly
}
