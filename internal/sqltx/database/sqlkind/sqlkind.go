// Package sqlkind tells from the words of a SQL statement what it may do to its transaction. It does
// not parse SQL: in doubt, a statement is Unknown, and callers then assume that it writes.
package sqlkind

import "strings"

// Kind is a class of statements.
type Kind uint8

// The kinds.
const (
	Unknown    Kind = iota
	Read            // a SELECT that calls only well-known functions
	Lock            // a Read that locks rows
	Write           // INSERT, UPDATE, DELETE and the like
	DDL             // MySQL commits before it
	Control         // begins or ends a transaction
	Savepoint       // SAVEPOINT name
	RollbackTo      // ROLLBACK TO name
	Release         // RELEASE name
)

// Of returns the kind of a text, which may have several statements. One of kind Control or DDL then decides.
func (x Syntax) Of(query string) Kind {
	statement, rest := x.cut(query)
	all := x.ofOne(statement)
	inBody := false
	for rest != "" {
		inBody = inBody || x.opensBody(statement)
		statement, rest = x.cut(rest)
		switch first, _ := x.next(statement); {
		case first == "":
		case inBody:
			inBody = !strings.EqualFold(first, "END")
		default:
			all = combine(all, x.ofOne(statement))
		}
	}
	return all
}

// combine returns the kind of two statements in one text.
func combine(first, second Kind) Kind {
	switch {
	case first == Control, second == Control:
		return Control
	case first == DDL, second == DDL:
		return DDL
	case first == second, first >= Savepoint:
		return first
	}
	return Unknown
}

// opensBody reports whether a statement defines a trigger or routine whose statements follow, up to END.
func (x Syntax) opensBody(statement string) bool {
	return x.hasWord(statement, 1, "CREATE") && x.hasWord(statement, 4, "TRIGGER", "FUNCTION", "PROCEDURE") &&
		x.hasWord(statement, len(statement), "BEGIN")
}

func (x Syntax) ofOne(statement string) Kind {
	first, rest := x.next(statement)
	switch strings.ToUpper(first) {
	case "SELECT", "WITH", "VALUES", "(":
		return x.ofQuery(rest)
	case "SHOW":
		return Read
	case "INSERT", "UPDATE", "DELETE", "REPLACE", "MERGE":
		return Write
	case "CREATE", "DROP", "ALTER", "TRUNCATE", "RENAME", "LOCK", "GRANT", "REVOKE", "ANALYZE", "OPTIMIZE", "REPAIR", "FLUSH":
		if !x.hasWord(rest, 3, "TEMPORARY") && !x.onlyResemblesDDL(first, rest) {
			return DDL
		}
	case "BEGIN":
		if x != MySQL || !x.hasWord(rest, 1, "NOT") { // BEGIN NOT ATOMIC opens a compound statement
			return Control
		}
	case "START", "COMMIT", "ABORT":
		return Control
	case "END":
		if x != MySQL { // there it only closes a compound statement
			return Control
		}
	case "PREPARE":
		if x == Postgres && x.hasWord(rest, 1, "TRANSACTION") {
			return Control
		}
	case "SAVEPOINT":
		return Savepoint
	case "RELEASE":
		return Release
	case "ROLLBACK":
		if x.hasWord(rest, 2, "TO") {
			return RollbackTo
		}
		return Control
	}
	return Unknown
}

// onlyResemblesDDL recognizes DROP PREPARE, and MariaDB's ANALYZE of a statement, which runs that statement.
func (x Syntax) onlyResemblesDDL(first, rest string) bool {
	if strings.EqualFold(first, "ANALYZE") {
		return x == MySQL && x.hasWord(rest, 1, "FORMAT", "SELECT", "WITH", "VALUES", "(", "INSERT", "UPDATE", "DELETE", "REPLACE")
	}
	return x == MySQL && strings.EqualFold(first, "DROP") && x.hasWord(rest, 1, "PREPARE")
}

// SavepointName returns the name in a statement of kind Savepoint, RollbackTo or Release, without quotes
// and in upper case. It returns false if the text has a further statement.
func (x Syntax) SavepointName(query string) (name string, alone bool) {
	token, rest := x.next(query)
	for token != "" && token != ";" {
		name = token
		token, rest = x.next(rest)
	}
	token, _ = x.next(rest)
	return unquoted(name), token == ""
}

// LocksSession reports whether a statement takes an advisory lock that belongs to its connection.
func (x Syntax) LocksSession(query string) bool {
	previous := ""
	for token, rest := x.next(query); token != ""; token, rest = x.next(rest) {
		if token == "(" {
			switch strings.ToLower(previous) {
			case "get_lock", "pg_advisory_lock", "pg_advisory_lock_shared", "pg_try_advisory_lock", "pg_try_advisory_lock_shared":
				return true
			}
		}
		previous = token
	}
	return false
}

// Targets returns the tables that a text of kind Write writes to, and those of them in which it may change rows
// that exist. A name is in upper case, without its schema.
func (x Syntax) Targets(query string) (written, overwritten []string) {
	for query != "" {
		var statement string
		statement, query = x.cut(query)
		verb, rest := x.next(statement)
		if verb == "" {
			continue
		}
		table := x.firstTable(rest)
		written = append(written, table)
		if !strings.EqualFold(verb, "INSERT") || x.hasWord(rest, len(rest), "UPDATE", "REPLACE") {
			overwritten = append(overwritten, table)
		}
	}
	return written, overwritten
}

func (x Syntax) firstTable(text string) string {
	for x.hasWord(text, 1, "INTO", "FROM", "ONLY", "OR", "IGNORE", "REPLACE", "LOW_PRIORITY") {
		_, text = x.next(text)
	}
	table, rest := x.next(text)
	for x.hasWord(rest, 1, ".") {
		_, rest = x.next(rest)
		table, rest = x.next(rest)
	}
	return unquoted(table)
}

// Names reports whether a text mentions one of the tables, whose names are those of Targets.
func (x Syntax) Names(query string, tables map[string]bool) bool {
	for token, rest := x.next(query); token != ""; token, rest = x.next(rest) {
		if token[0] != '\'' && tables[unquoted(token)] {
			return true
		}
	}
	return false
}
