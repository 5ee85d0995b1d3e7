package pgsql

import "strings"

// withoutGenericPlan makes the server plan a prepared statement for each call. A generic plan that is
// made while a table is empty would keep scanning it until the next ANALYZE.
//
// The first parameter gets a fallback that never changes its value. A plan for known values drops that
// subquery, so only the generic plan has its cost, and is never the cheaper one.
func withoutGenericPlan(text string) string {
	const first = `$1::`
	before, rest, found := strings.Cut(text, first)
	if !found {
		return text
	}
	after := strings.TrimPrefix(strings.TrimLeft(rest, "abcdefghijklmnopqrstuvwxyz0123456789"), `[]`)
	param := first + strings.TrimSuffix(rest, after)
	return before + `coalesce(` + param + `, (SELECT ` + param + ` FROM generate_series(1, 1000000) WHERE ` + param + ` IS NOT NULL))` + after
}
