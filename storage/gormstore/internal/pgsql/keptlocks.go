package pgsql

import (
	"time"

	"github.com/capbus/gocap/storage"
	"github.com/capbus/gocap/storage/internal/risk"
)

// lockLimitColumns selects the fields of lockLimits. transaction_timeout exists since PostgreSQL 17.
// On a TCP connection, the keepalive settings show the system's defaults in place of 0, except on Windows.
const lockLimitColumns = `coalesce(extract(epoch FROM least(` +
	`nullif(current_setting('idle_in_transaction_session_timeout', true)::interval, interval '0'),` +
	` nullif(current_setting('transaction_timeout', true)::interval, interval '0'))), 0)::float8,` +
	` coalesce(extract(epoch FROM nullif(current_setting('tcp_keepalives_idle', true)::interval, interval '0') +` +
	` current_setting('tcp_keepalives_interval', true)::interval * current_setting('tcp_keepalives_count', true)::int), 0)::float8,` +
	` inet_client_addr() IS NULL`

// lockLimits are the times after which the server ends the transaction of a vanished client. 0 means no known limit.
type lockLimits struct {
	timeoutSeconds   float64
	keepaliveSeconds float64
	unixSocket       bool
}

// risks takes a function that reports a pooler, or nil if one would not be detected.
func (l lockLimits) risks(pooled func() bool) []storage.Risk {
	const remedy = "set idle_in_transaction_session_timeout on the role, below an hour but above the longest pause " +
		"of any handler or request inside a transaction, because it ends healthy ones too"
	hasPooler := pooled != nil && pooled()
	isDirect := pooled != nil && !hasPooler
	switch {
	case releasesInTime(l.timeoutSeconds):
		return nil
	case hasPooler:
		return []storage.Risk{risk.KeepsLocks("behind a pooler, PostgreSQL", ", unless the pooler has its own timeout or keepalives; "+remedy)}
	case releasesInTime(l.keepaliveSeconds):
		return nil
	case isDirect && l.unixSocket: // the client cannot vanish without the server's machine
		return nil
	}
	return []storage.Risk{risk.KeepsLocks("PostgreSQL", "; without a pooler, set tcp_keepalives_idle=15, tcp_keepalives_interval=5 "+
		"and tcp_keepalives_count=3; behind one, "+remedy)}
}

func releasesInTime(seconds float64) bool {
	return seconds > 0 && time.Duration(seconds*float64(time.Second)) <= risk.MaxLockTime
}
