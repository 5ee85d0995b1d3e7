package pgsql

import (
	"fmt"
	"math/bits"
	"time"

	"github.com/capbus/gocap/storage"
)

// A snapshot is reported once it has both ages, if the tables of messages have many dead rows.
const (
	oldSnapshotTxs  = 1000
	oldSnapshotTime = 30 * time.Second
	manyDeadRows    = "5000"
	// oldUntimedSnapshotTxs applies to another user's session, whose time only pg_read_all_stats may see.
	oldUntimedSnapshotTxs = 50_000
)

// noSnapshot has the columns of oldestSnapshot.
const noSnapshot = `(SELECT 0, 0, 0)`

// oldestSnapshot is a table with one row, for the session that keeps VACUUM from removing the most rows of this
// database. A standby's feedback belongs to no database. VACUUM itself holds nothing back.
// The outbox and the inbox are named by $1 and $2.
const oldestSnapshot = `(SELECT coalesce(max(pid), 0) AS pid, coalesce(max(txs), 0) AS txs, coalesce(max(seconds), -1) AS seconds FROM (` +
	`SELECT pid, greatest(age(backend_xmin), age(backend_xid)) AS txs, extract(epoch FROM statement_timestamp() - xact_start)::bigint AS seconds` +
	` FROM pg_catalog.pg_stat_activity WHERE (datname = current_database() OR datname IS NULL) AND usesysid IS NOT NULL AND coalesce(query, '') NOT ILIKE 'vacuum%'` +
	` AND pg_stat_get_dead_tuples(to_regclass($1::text)) + pg_stat_get_dead_tuples(to_regclass($2::text)) >= ` + manyDeadRows +
	` ORDER BY 2 DESC NULLS LAST LIMIT 1) AS a)`

// snapshot is the row of oldestSnapshot.
type snapshot struct {
	pid, txs int64
	seconds  int64 // negative if unknown
}

// risks rounds the age down to a power of two times its threshold, so that the text seldom changes.
func (s snapshot) risks() []storage.Risk {
	var age string
	switch elapsed := time.Duration(s.seconds) * time.Second; {
	case s.txs >= oldSnapshotTxs && elapsed >= oldSnapshotTime:
		age = (oldSnapshotTime * time.Duration(powerOfTwo(int64(elapsed/oldSnapshotTime)))).String()
	case s.txs >= oldUntimedSnapshotTxs && s.seconds < 0:
		age = fmt.Sprint(oldUntimedSnapshotTxs*powerOfTwo(s.txs/oldUntimedSnapshotTxs), " transactions")
	default:
		return nil
	}
	text := fmt.Sprintf("an old snapshot keeps finished messages in the indexes, which slows polls: "+
		"that of process %d is over %s old; end its transaction, or take backups from a standby", s.pid, age)
	return []storage.Risk{{Kind: storage.RiskSlowness, Text: text}}
}

// powerOfTwo rounds a positive number down.
func powerOfTwo(n int64) int64 { return 1 << (bits.Len64(uint64(n)) - 1) } //nolint:gosec // it is positive
