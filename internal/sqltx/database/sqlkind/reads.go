package sqlkind

import "strings"

// ofQuery returns the kind of a SELECT, whose first word has been removed.
func (x Syntax) ofQuery(text string) Kind {
	kind := Read
	before := [3]string{"", "", "SELECT"} // the tokens before the current one
	for token, rest := x.next(text); token != ""; token, rest = x.next(rest) {
		word := strings.ToUpper(token)
		previous := before[2]
		switch {
		case word == "(" && !opensNoCall(before):
			return Unknown
		case word == "LOCK", previous == "FOR" && (word == "UPDATE" || word == "SHARE" || word == "NO" || word == "KEY"):
			kind = Lock
		case word == "UPDATE" && previous == "KEY":
		case word == "INTO", word == "UPDATE", word == "DELETE", previous == "VALUE" && word == "FOR":
			return Unknown
		}
		before = [3]string{before[1], previous, word}
	}
	return kind
}

// opensNoCall reports whether a parenthesis after the tokens cannot call a function with side effects.
func opensNoCall(before [3]string) bool {
	switch name := before[2]; {
	case len(name) == 1 && !inWord(name[0]):
		return true
	case before[1] == ".":
		return before[0] == "PG_CATALOG" && isBuiltIn(name)
	case isKeyword(name), isBuiltIn(name):
		return true
	}
	// The name is a type, or an alias whose columns follow.
	return before[1] == "AS" || before[1] == "RECURSIVE" || before[0] == ":" && before[1] == ":"
}

func isKeyword(word string) bool {
	switch word {
	case "SELECT", "FROM", "JOIN", "ON", "USING", "WHERE", "HAVING", "BY", "AND", "OR", "NOT", "IN", "ANY", "ALL", "AS", "EXISTS",
		"DISTINCT", "UNION", "INTERSECT", "EXCEPT", "OVER", "FILTER", "CASE", "WHEN", "THEN", "ELSE", "VALUES", "LATERAL", "ROW", "ARRAY",
		"BETWEEN", "LIKE", "ILIKE", "GROUP", "ROLLUP", "CUBE", "SETS", "LIMIT", "OFFSET", "MATERIALIZED", "INDEX", "INTERVAL", "VARYING":
		return true
	}
	return false
}

// isBuiltIn reports whether a function of PostgreSQL, MySQL or SQLite neither writes nor locks. Whole
// families such as JSON_* are not accepted, because applications give such names to their own functions.
func isBuiltIn(name string) bool {
	switch name {
	case "COUNT", "SUM", "MIN", "MAX", "AVG", "TOTAL", "BOOL_AND", "BOOL_OR", "EVERY", "STRING_AGG", "GROUP_CONCAT", "ARRAY_AGG", "STDDEV",
		"VARIANCE", "PERCENTILE_CONT", "PERCENTILE_DISC", "ROW_NUMBER", "RANK", "DENSE_RANK", "NTILE", "LAG", "LEAD", "FIRST_VALUE", "LAST_VALUE",

		"COALESCE", "IFNULL", "ISNULL", "NULLIF", "IF", "IIF", "GREATEST", "LEAST", "CAST", "CONVERT", "TYPEOF", "FIELD",

		"ABS", "ROUND", "CEIL", "CEILING", "FLOOR", "TRUNC", "TRUNCATE", "MOD", "POW", "POWER", "SQRT", "EXP", "LN", "LOG", "SIGN", "RAND", "RANDOM",

		"LOWER", "UPPER", "INITCAP", "LENGTH", "CHAR_LENGTH", "OCTET_LENGTH", "CONCAT", "CONCAT_WS", "SUBSTR", "SUBSTRING", "SUBSTRING_INDEX",
		"LEFT", "RIGHT", "TRIM", "LTRIM", "RTRIM", "BTRIM", "LPAD", "RPAD", "REPEAT", "REPLACE", "REVERSE", "POSITION", "STRPOS", "INSTR", "LOCATE",
		"SPLIT_PART", "STARTS_WITH", "FIND_IN_SET", "FORMAT", "PRINTF", "HEX", "UNHEX", "ENCODE", "DECODE", "MD5", "SHA2", "SHA256", "HASHTEXT",
		"REGEXP_LIKE", "REGEXP_MATCH", "REGEXP_MATCHES", "REGEXP_REPLACE", "REGEXP_SUBSTR", "UUID", "GEN_RANDOM_UUID", "BIN_TO_UUID", "UUID_TO_BIN",
		"MATCH", "AGAINST", "TO_TSVECTOR", "TO_TSQUERY", "PLAINTO_TSQUERY", "WEBSEARCH_TO_TSQUERY", "TS_RANK",

		"NOW", "CURRENT_TIMESTAMP", "CLOCK_TIMESTAMP", "STATEMENT_TIMESTAMP", "UTC_TIMESTAMP", "CURDATE", "AGE", "EXTRACT", "TIMEZONE", "CONVERT_TZ",
		"DATE", "TIME", "DATETIME", "YEAR", "MONTH", "WEEK", "DAY", "HOUR", "MINUTE", "DATE_TRUNC", "DATE_PART", "DATE_BIN", "DATE_ADD", "DATE_SUB",
		"DATE_FORMAT", "DATEDIFF", "TIMESTAMPADD", "TIMESTAMPDIFF", "UNIX_TIMESTAMP", "FROM_UNIXTIME", "UNIXEPOCH", "JULIANDAY", "STRFTIME",
		"MAKE_DATE", "MAKE_INTERVAL", "TO_CHAR", "TO_DATE", "TO_NUMBER", "TO_TIMESTAMP", "DATERANGE", "TSRANGE", "TSTZRANGE",

		"JSON", "TO_JSON", "TO_JSONB", "ROW_TO_JSON", "ARRAY_TO_JSON", "JSON_AGG", "JSONB_AGG", "JSON_OBJECT_AGG", "JSONB_OBJECT_AGG", "JSON_ARRAYAGG",
		"JSON_OBJECTAGG", "JSON_GROUP_ARRAY", "JSON_GROUP_OBJECT", "JSON_BUILD_OBJECT", "JSONB_BUILD_OBJECT", "JSON_BUILD_ARRAY", "JSONB_BUILD_ARRAY",
		"JSON_OBJECT", "JSON_ARRAY", "JSON_EXTRACT", "JSON_EXTRACT_PATH_TEXT", "JSONB_EXTRACT_PATH_TEXT", "JSON_VALUE", "JSON_UNQUOTE", "JSON_CONTAINS",
		"JSON_LENGTH", "JSON_ARRAY_LENGTH", "JSONB_ARRAY_LENGTH", "JSON_ARRAY_ELEMENTS", "JSONB_ARRAY_ELEMENTS", "JSONB_ARRAY_ELEMENTS_TEXT",
		"JSON_EACH", "JSONB_EACH", "JSONB_EACH_TEXT", "JSON_SET", "JSONB_SET", "JSON_TYPE", "JSONB_TYPEOF", "JSONB_PATH_EXISTS", "JSONB_PATH_QUERY",

		"UNNEST", "CARDINALITY", "ARRAY_LENGTH", "ARRAY_POSITION", "ARRAY_APPEND", "ARRAY_REMOVE", "ARRAY_TO_STRING", "STRING_TO_ARRAY", "GENERATE_SERIES",

		"VERSION", "DATABASE", "CURRENT_DATABASE", "CURRENT_SCHEMA", "CURRENT_SETTING", "SLEEP", "PG_SLEEP":
		return true
	}
	return false
}
