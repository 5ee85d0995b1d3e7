package sqlkind

import "strings"

// KeepsMySQLTx reports whether a MySQL statement that succeeds can neither end nor begin a transaction.
// Unlike procedures, stored functions and triggers are not allowed to do that.
func KeepsMySQLTx(query string) bool {
	// The server runs the content of these comments, and sql_mode decides whether a semicolon is quoted.
	query = strings.TrimRight(query, "; \t\r\n")
	if strings.Contains(query, ";") || strings.Contains(query, "/*!") || strings.Contains(query, "/*M!") {
		return false
	}
	switch first, rest := MySQL.next(query); strings.ToUpper(first) {
	case "SELECT", "WITH", "(", "DO", "GET":
		return true
	case "SET":
		return MySQL.hasWord(rest, 1, "@") && !strings.Contains(strings.ToUpper(rest), "AUTOCOMMIT")
	}
	kind := MySQL.Of(query)
	return kind != Unknown && kind != DDL && kind != Control
}

// NamesSavepoint reports whether a statement that KeepsMySQLTx accepts sets, releases or rolls back to a savepoint.
func NamesSavepoint(query string) bool {
	return MySQL.hasWord(query, 1, "SAVEPOINT", "RELEASE", "ROLLBACK")
}

// HidesErrors reports whether a statement can succeed although a deadlock has ended its transaction.
// MariaDB turns the errors of DO into warnings.
func HidesErrors(query string) bool { return MySQL.hasWord(query, 1, "DO") }
