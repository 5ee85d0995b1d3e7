package sqlkind

import "strings"

// KeepsMySQLTx reports whether a MySQL statement that succeeds can neither end nor begin a transaction.
// Unlike procedures, stored functions and triggers are not allowed to do that.
func KeepsMySQLTx(query string) bool {
	query = strings.TrimRight(query, "; \t\r\n")
	if mayHideStatement(query) {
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

// MayEndMySQLTxUnseen reports whether a statement that KeepsMySQLTx does not accept can end a transaction
// although its words do not say so. CALL is an example: the procedure may commit, or hide a deadlock.
func MayEndMySQLTxUnseen(query string) bool {
	for _, opening := range []string{"/*!", "/*M!"} { // the server runs the content of these comments
		if content, ok := strings.CutPrefix(strings.TrimSpace(query), opening); ok {
			query = strings.TrimLeft(content, "0123456789")
		}
	}
	switch first, rest := MySQL.next(query); strings.ToUpper(first) {
	case "BEGIN":
		return MySQL.hasWord(rest, 2, "ATOMIC")
	case "SET":
		if strings.Contains(strings.ToUpper(rest), "AUTOCOMMIT") && !MySQL.hasWord(rest, 1, "STATEMENT") {
			return false
		}
	case "CALL", "EXECUTE", "LOAD", "IF", "SELECT", "WITH", "(", "DO", "INSERT", "UPDATE", "DELETE", "REPLACE":
	default:
		return false
	}
	kind := MySQL.Of(query)
	return kind != DDL && kind != Control
}

// mayHideStatement reports whether the server may run something other than what the first words of a text say.
func mayHideStatement(query string) bool {
	// The server runs the content of these comments.
	beforeComment, _, _ := strings.Cut(query, "/*!")
	beforeComment, _, _ = strings.Cut(beforeComment, "/*M!")
	hasComment := len(beforeComment) < len(query)
	if hasComment && !MySQL.hasWord(beforeComment, 1, "SELECT", "WITH", "INSERT", "UPDATE", "DELETE", "REPLACE") {
		return true
	}
	if hasComment {
		return strings.Contains(query, ";")
	}
	if _, rest := MySQL.cut(query); rest != "" {
		return true
	}
	// sql_mode decides whether a backslash escapes a quote.
	return strings.Contains(query, `\`) && (mysqlWithoutEscapes.runsSecondStatement(query) || mysqlWithANSIQuotes.runsSecondStatement(query))
}

// runsSecondStatement reports whether a text has a second statement that the server may accept. What remains of a
// literal that was written for another sql_mode has an open quote or a stray backslash, and the server stops there.
func (x Syntax) runsSecondStatement(query string) bool {
	_, rest := x.cut(query)
	second, _ := x.cut(rest)
	for token, after := x.next(second); token != ""; token, after = x.next(after) {
		isStrayBackslash := token == `\` && !strings.HasPrefix(after, "N") // \N is NULL
		isOpenQuote := after == "" && strings.ContainsRune("'\"`", rune(token[0])) && x.tokenLength(token+" ") > len(token)
		if isStrayBackslash || isOpenQuote {
			return false
		}
	}
	return rest != ""
}

// ReturnsData reports whether the rows of a MySQL query can have the application's values. Those of a write have none
// if it returns only an id, as gorm's Create does on MariaDB.
func ReturnsData(query string) bool {
	if !MySQL.hasWord(query, 1, "INSERT", "UPDATE", "DELETE", "REPLACE") {
		return true
	}
	for token, rest := MySQL.next(query); token != ""; token, rest = MySQL.next(rest) {
		if strings.EqualFold(token, "RETURNING") {
			column, after := MySQL.next(rest)
			further, _ := MySQL.next(after)
			name := unquoted(column)
			return name != "ID" && !strings.HasSuffix(name, "_ID") || further != "" && further != ";"
		}
	}
	return false
}

// CreatesOrAlters reports whether a MySQL statement begins with CREATE or ALTER.
func CreatesOrAlters(query string) bool { return MySQL.hasWord(query, 1, "CREATE", "ALTER") }

// ReadsRowCount reports whether the first statement of a MySQL text reads how many rows the previous one has changed.
func ReadsRowCount(query string) bool {
	statement, _ := MySQL.cut(query)
	diagnostics := MySQL.hasWord(statement, 1, "GET")
	for token, rest := MySQL.next(statement); token != ""; token, rest = MySQL.next(rest) {
		if strings.EqualFold(token, "ROW_COUNT") && (diagnostics || MySQL.hasWord(rest, 1, "(")) {
			return true
		}
	}
	return false
}

// HidesErrors reports whether a statement can succeed although a deadlock has ended its transaction.
// MariaDB turns the errors of DO into warnings.
func HidesErrors(query string) bool { return MySQL.hasWord(query, 1, "DO") }
