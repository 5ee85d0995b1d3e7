// Package durable holds what the SQL store, the SQL queue and the tracker know of commits that a crash can undo.
package durable

import (
	"errors"
	"fmt"
	"slices"
	"strings"
)

// Postgres is a true SQL condition. Evaluating it makes the transaction's commit synchronous if synchronous_commit
// is off, which some providers set by default. The change ends with the transaction, so it is safe behind a pooler.
const Postgres = `(CASE current_setting('synchronous_commit') WHEN 'off' THEN set_config('synchronous_commit', 'on', true) END IS DISTINCT FROM 'off')`

// PostgresUnless returns Postgres, or a true condition without an effect if allowLoss is set.
func PostgresUnless(allowLoss bool) string {
	if allowLoss {
		return `true`
	}
	return Postgres
}

// InnoDBVariables lists, in SQL, the variables that LazyInnoDB needs.
const InnoDBVariables = `'innodb_flush_log_at_trx_commit', 'log_bin', 'sync_binlog', 'binlog_storage_engine', 'aurora_version'`

// LazyInnoDB returns the variables of MySQL or MariaDB that must be 1, and are not, for a confirmed commit to
// survive a crash. No session can change them. values holds the server's variables by name.
func LazyInnoDB(values map[string]string) (names []string) {
	safe := []string{"1", "3"} // 3 is MariaDB's
	_, aurora := values["aurora_version"]
	if aurora { // from version 3, which is MySQL 8.0, 2 also waits for the cluster volume
		safe = append(safe, "2")
	}
	if !slices.Contains(safe, values["innodb_flush_log_at_trx_commit"]) {
		names = append(names, "innodb_flush_log_at_trx_commit")
	}
	// Aurora lets nobody set sync_binlog, and a binary log within InnoDB ignores it.
	syncsItself := aurora || strings.EqualFold(values["binlog_storage_engine"], "innodb")
	if HasBinlog(values) && !syncsItself && values["sync_binlog"] != "1" {
		names = append(names, "sync_binlog")
	}
	return names
}

// CheckInnoDB returns the Refusal for the result of LazyInnoDB, or nil.
func CheckInnoDB(values map[string]string) error {
	names := LazyInnoDB(values)
	if len(names) == 0 {
		return nil
	}
	return Refusal("InnoDB can lose commits in a crash; set " + strings.Join(names, " and ") + " to 1 on the server")
}

// HasBinlog reports whether the variables of MySQL or MariaDB show a binary log.
func HasBinlog(values map[string]string) bool {
	return values["log_bin"] == "ON" || values["log_bin"] == "1"
}

// ErrRefused is wrapped by each Refusal, and ends its text.
var ErrRefused = errors.New("accept that risk with Config.AllowLoss")

// Refusal returns the error for a database that can lose commits. risk gives the setting and the remedy.
func Refusal(risk string) error {
	return fmt.Errorf("%s, or %w", risk, ErrRefused)
}
