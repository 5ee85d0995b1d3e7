package mysqlsql

import (
	"fmt"
	"strconv"
	"strings"
	"time"

	"github.com/capbus/gocap/storage"
	"github.com/capbus/gocap/storage/internal/risk"
)

// replicationVariables are names for SHOW VARIABLES. With a pattern instead, MySQL would read all its variables.
const replicationVariables = "'wsrep_on', 'wsrep_auto_increment_control'," +
	" 'rpl_semi_sync_master_enabled', 'rpl_semi_sync_master_timeout', 'rpl_semi_sync_master_wait_point'," +
	" 'rpl_semi_sync_source_enabled', 'rpl_semi_sync_source_timeout', 'rpl_semi_sync_source_wait_point'"

// safeSemiSyncTimeout is long enough for somebody to notice a replica that has stalled.
const safeSemiSyncTimeout = time.Hour

// replication holds the values of replicationVariables by name.
type replication map[string]string

func (r replication) isOn(name string) bool { return r[name] == "ON" || r[name] == "1" }

func (r replication) risks() (risks []storage.Risk) {
	if r.isOn("wsrep_on") && r.isOn("wsrep_auto_increment_control") {
		risks = append(risks, storage.Risk{Kind: storage.RiskGuarantee, Text: "the server is a node of a Galera cluster, where messages with the same key can change order if instances use different nodes; " +
			"send all connections to one node, and then turn wsrep_auto_increment_control off"})
	}
	// MariaDB and older plugins of MySQL use the first name.
	for _, prefix := range []string{"rpl_semi_sync_master_", "rpl_semi_sync_source_"} {
		if !r.isOn(prefix + "enabled") {
			continue
		}
		const subject = "semi-synchronous replication"
		if ms, err := strconv.ParseUint(r[prefix+"timeout"], 10, 32); err == nil && time.Duration(ms)*time.Millisecond < safeSemiSyncTimeout {
			risks = append(risks, risk.LosesCommits(subject, fmt.Sprintf(
				"of the primary, because it turns asynchronous after %s without a replica's reply; set %stimeout to 4294967295",
				time.Duration(ms)*time.Millisecond, prefix)))
		}
		if strings.EqualFold(r[prefix+"wait_point"], "AFTER_COMMIT") {
			risks = append(risks, risk.LosesCommits(subject, "of the primary, because it shows them before a replica has them; set "+prefix+"wait_point to AFTER_SYNC"))
		}
	}
	return risks
}
