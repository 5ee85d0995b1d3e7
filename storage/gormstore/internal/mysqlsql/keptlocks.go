package mysqlsql

import (
	"cmp"
	"strconv"
	"time"

	"github.com/capbus/gocap/storage"
	"github.com/capbus/gocap/storage/internal/risk"
)

// lockLimitVariables decide when the server ends the transaction of a vanished client. MySQL has only the first.
const lockLimitVariables = "'wait_timeout', 'idle_transaction_timeout', 'idle_write_transaction_timeout', 'idle_readonly_transaction_timeout'," +
	" 'tcp_keepalive_time', 'tcp_keepalive_interval', 'tcp_keepalive_probes'"

// keptLocksRisks reports a server that keeps the locks of a vanished client for too long.
func keptLocksRisks(variables map[string]string, mariaDB bool) []storage.Risk {
	const linuxKeepaliveInterval, linuxKeepaliveProbes = 75, 9
	value := func(name string) int64 {
		n, _ := strconv.ParseInt(variables[name], 10, 64) // a variable that the server lacks counts as unset
		return n
	}
	// The most specific timeout applies, even if it is longer. A transaction that has
	// only run SELECT … FOR UPDATE counts as read-only.
	general := cmp.Or(value("idle_transaction_timeout"), value("wait_timeout"))
	seconds := max(cmp.Or(value("idle_write_transaction_timeout"), general), cmp.Or(value("idle_readonly_transaction_timeout"), general))
	if idle := value("tcp_keepalive_time"); idle > 0 {
		probing := cmp.Or(value("tcp_keepalive_interval"), linuxKeepaliveInterval) * cmp.Or(value("tcp_keepalive_probes"), linuxKeepaliveProbes)
		seconds = min(seconds, idle+probing)
	}
	if time.Duration(seconds)*time.Second <= risk.MaxLockTime {
		return nil
	}
	const bounds = "below an hour but above the longest pause of any handler or request inside a transaction, because it ends healthy ones too"
	if mariaDB {
		return []storage.Risk{risk.KeepsLocks("MariaDB", "; set idle_transaction_timeout in the DSN, "+bounds)}
	}
	return []storage.Risk{risk.KeepsLocks("MySQL", "; set wait_timeout in the DSN, "+bounds+", and keep the pool's SetConnMaxIdleTime below it")}
}
