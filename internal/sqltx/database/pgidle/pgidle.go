// Package pgidle builds the statement that makes PostgreSQL end a transaction whose
// client has gone silent. It imports no driver.
package pgidle

import (
	"math"
	"strconv"
	"time"
)

// Value returns d as a value of the setting. It is never 0, which would mean no limit.
func Value(d time.Duration) string {
	return strconv.FormatInt(min(max(d.Milliseconds(), 0)+1, math.MaxInt32), 10) + "ms"
}

// Limit returns a statement that limits the idle time of the current transaction, unless
// it already has a shorter limit. value is a parameter or a literal that holds a Value.
func Limit(value string) string {
	const setting = `'idle_in_transaction_session_timeout'`
	return `SELECT set_config(` + setting + `, ` + value + `, true) WHERE current_setting(` + setting +
		`)::interval NOT BETWEEN interval '1ms' AND ` + value + `::interval`
}
