// Package sqlkind tells from the words of a SQL statement what it may do to its transaction. It does
// not parse SQL: in doubt, a statement is Unknown, and callers then assume that it writes.
package sqlkind

import (
	"strings"
	"unicode/utf8"
)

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

// Of returns the kind of a statement.
func Of(query string) Kind {
	first, rest := next(query)
	switch strings.ToUpper(first) {
	case "SELECT", "WITH":
		return ofQuery(rest)
	case "INSERT", "UPDATE", "DELETE", "REPLACE", "MERGE":
		return Write
	case "CREATE", "DROP", "ALTER", "TRUNCATE", "RENAME", "LOCK", "GRANT", "REVOKE", "ANALYZE", "OPTIMIZE", "REPAIR", "FLUSH":
		if !hasWord(rest, "TEMPORARY", 3) {
			return DDL
		}
	case "BEGIN", "START", "COMMIT", "END", "ABORT":
		return Control
	case "SAVEPOINT":
		return Savepoint
	case "RELEASE":
		return Release
	case "ROLLBACK":
		if hasWord(rest, "TO", 2) {
			return RollbackTo
		}
		return Control
	}
	return Unknown
}

// SavepointName returns the name in a statement of kind Savepoint, RollbackTo or Release, without quotes
// and in upper case. It returns false if the text has a further statement.
func SavepointName(query string) (name string, alone bool) {
	token, rest := next(query)
	for token != "" && token != ";" {
		name = token
		token, rest = next(rest)
	}
	token, _ = next(rest)
	return strings.ToUpper(strings.Trim(name, "\"'`")), token == ""
}

// LocksSession reports whether a statement takes an advisory lock that belongs to its connection.
func LocksSession(query string) bool {
	previous := ""
	for token, rest := next(query); token != ""; token, rest = next(rest) {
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

func ofQuery(text string) Kind {
	kind := Read
	previous := "SELECT"
	for token, rest := next(text); token != ""; token, rest = next(rest) {
		word := strings.ToUpper(token)
		switch {
		case previous == ";", word == "(" && !opensNoCall(previous):
			return Unknown
		case word == "FOR", word == "LOCK":
			kind = Lock
		case word == "UPDATE" && (previous == "FOR" || previous == "KEY"):
		case word == "INTO", word == "UPDATE", word == "DELETE":
			return Unknown
		}
		previous = word
	}
	return kind
}

// opensNoCall reports whether a parenthesis after the token cannot call a function with side effects.
func opensNoCall(token string) bool {
	switch token {
	case "SELECT", "FROM", "JOIN", "ON", "USING", "WHERE", "HAVING", "BY", "AND", "OR", "NOT", "IN", "ANY", "ALL", "AS", "EXISTS",
		"DISTINCT", "UNION", "OVER", "FILTER", "WHEN", "THEN", "ELSE", "VALUES",
		"COUNT", "SUM", "MIN", "MAX", "AVG", "COALESCE", "IFNULL", "NULLIF", "CAST", "LOWER", "UPPER", "LENGTH", "ROUND", "NOW":
		return true
	}
	return len(token) == 1 && !inWord(token[0])
}

// hasWord reports whether word is among the first n tokens.
func hasWord(text, word string, n int) bool {
	for range n {
		var token string
		if token, text = next(text); strings.EqualFold(token, word) {
			return true
		}
	}
	return false
}

// next returns the first word, quoted text or other character after spaces and comments, or "" at the end.
func next(text string) (token, rest string) {
	for {
		text = strings.TrimLeft(text, " \t\r\n\f\v")
		switch {
		case text == "":
			return "", ""
		case strings.HasPrefix(text, "--"):
			_, text, _ = strings.Cut(text, "\n")
		case strings.HasPrefix(text, "/*"):
			_, text, _ = strings.Cut(text[2:], "*/")
		default:
			n := tokenLength(text)
			return text[:n], text[n:]
		}
	}
}

func tokenLength(text string) int {
	if quote := text[0]; quote == '\'' || quote == '"' || quote == '`' {
		return strings.IndexByte(text[1:], quote) + 2
	}
	n := 0
	for n < len(text) && inWord(text[n]) {
		n++
	}
	return max(n, 1)
}

func inWord(c byte) bool {
	return c == '_' || c == '$' || c >= utf8.RuneSelf || c >= '0' && c <= '9' || c >= 'a' && c <= 'z' || c >= 'A' && c <= 'Z'
}
