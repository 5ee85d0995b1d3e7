// Package distsql has what the storages, the SQL queue and the CLI say about distributed SQL databases.
package distsql

import (
	"errors"
	"strings"
)

// ErrVitess is the refusal of a server for which IsVitess is true.
var ErrVitess = errors.New("the server is Vitess, which gocap does not support: its statements fail there, " +
	"and commits across shards are by default not atomic; use MySQL itself, as in docs/sharding.md")

// LacksTriggers is followed by the tables that lack the triggers for Citus.
const LacksTriggers = "Citus commits plain tables without two-phase commit, so a crash can lose messages and repeat effects; " +
	"add the triggers of docs/sharding.md to "

// IsVitess takes the variable version of a MySQL server.
func IsVitess(version string) bool { return strings.Contains(strings.ToLower(version), "vitess") }
