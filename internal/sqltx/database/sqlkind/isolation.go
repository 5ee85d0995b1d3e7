package sqlkind

import "strings"

// MayUseSessionIsolation reports whether a MySQL statement may read or set the isolation level of its session, or
// may run at that level with another result than at READ COMMITTED. inTx says whether it runs in a transaction.
func MayUseSessionIsolation(query string, inTx bool) bool {
	switch first, _ := MySQL.next(query); strings.ToUpper(first) {
	case "SET":
		return namesIsolation(query)
	case "SHOW":
		return MySQL.hasWord(query, 3, "VARIABLES")
	case "COMMIT", "ROLLBACK":
		return false
	}
	if strings.Contains(query, "@@") && namesIsolation(query) || !KeepsMySQLTx(query) {
		return true
	}
	return !inTx && MySQL.Of(query) != Read // a single read has its own snapshot at both levels
}

// SetsIsolation reports whether a MySQL statement seems to change an isolation level.
func SetsIsolation(query string) bool { return MySQL.hasWord(query, 1, "SET") && namesIsolation(query) }

func namesIsolation(query string) bool { return strings.Contains(strings.ToUpper(query), "ISOLATION") }
