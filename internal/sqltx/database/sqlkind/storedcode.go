package sqlkind

import "strings"

// CanHideDeadlock reports whether the body of a MariaDB trigger or routine has a DO statement that may use a table,
// through a subquery or a stored function. The DO of a loop is no statement.
func CanHideDeadlock(body string) bool {
	previous := ";"
	afterConditions := false // a handler's statement follows its conditions, which can be any words
	for token, rest := MySQL.next(body); token != ""; token, rest = MySQL.next(rest) {
		word := strings.ToUpper(token)
		if word == "DO" && (afterConditions || precedesStatement(previous)) {
			expression, _ := MySQL.cut(rest)
			if mayUseTable(expression) {
				return true
			}
		}
		afterConditions = previous == "HANDLER" && word == "FOR" || afterConditions && word != "WHILE" && !precedesStatement(word)
		previous = word
	}
	return false
}

func precedesStatement(word string) bool {
	switch word {
	case ";", "BEGIN", "ATOMIC", "THEN", "ELSE", "LOOP", "REPEAT", "DO":
		return true
	}
	return false
}

func mayUseTable(expression string) bool {
	before := [3]string{"", "", "SELECT"}
	for token, rest := MySQL.next(expression); token != ""; token, rest = MySQL.next(rest) {
		word := strings.ToUpper(token)
		calls := word == "(" && !opensNoCall(before) && !changesOnlySession(before[2])
		if calls || word == "FROM" && MySQL.hasWord(expression, len(expression), "SELECT") {
			return true
		}
		before = [3]string{before[1], before[2], word}
	}
	return false
}

// changesOnlySession lists the built-in functions that DO is meant for. They lock no row.
func changesOnlySession(name string) bool {
	switch name {
	case "GET_LOCK", "RELEASE_LOCK", "RELEASE_ALL_LOCKS", "LAST_INSERT_ID", "NEXTVAL", "SETVAL":
		return true
	}
	return false
}
