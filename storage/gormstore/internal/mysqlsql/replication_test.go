package mysqlsql

import (
	"strings"
	"testing"

	"github.com/capbus/gocap/storage"
)

func TestRisksOfReplication(t *testing.T) {
	t.Parallel()
	for _, c := range []struct {
		variables replication
		want      string
	}{
		{replication{"rpl_semi_sync_master_enabled": "OFF", "rpl_semi_sync_master_timeout": "10000"}, ""},
		{replication{"rpl_semi_sync_master_enabled": "ON", "rpl_semi_sync_master_timeout": "10000"}, "after 10s without a replica's reply; set rpl_semi_sync_master_timeout"},
		{replication{"rpl_semi_sync_source_enabled": "ON", "rpl_semi_sync_source_timeout": "10000"}, "set rpl_semi_sync_source_timeout"},
		{replication{"rpl_semi_sync_source_enabled": "ON", "rpl_semi_sync_source_timeout": "4294967295", "rpl_semi_sync_source_wait_point": "AFTER_SYNC"}, ""},
		{replication{"rpl_semi_sync_master_enabled": "ON", "rpl_semi_sync_master_timeout": "18446744073709551615"}, ""},
		{replication{"rpl_semi_sync_master_enabled": "ON", "rpl_semi_sync_master_wait_point": "AFTER_COMMIT"}, "set rpl_semi_sync_master_wait_point to AFTER_SYNC"},
		{replication{"wsrep_on": "OFF", "wsrep_auto_increment_control": "ON"}, ""},
		{replication{"wsrep_on": "ON", "wsrep_auto_increment_control": "ON"}, "Galera"},
		{replication{"wsrep_on": "ON", "wsrep_auto_increment_control": "OFF"}, ""},
	} {
		var got string
		for _, risk := range c.variables.risks() {
			got += risk.Text
			if (risk.Kind == storage.RiskDurability) != strings.Contains(risk.Text, "semi-synchronous replication can lose commits in a crash of the primary, because it ") {
				t.Errorf("%q has the kind %d", risk.Text, risk.Kind)
			}
		}
		if !strings.Contains(got, c.want) || c.want == "" && got != "" {
			t.Errorf("%v: got %q, want %q", c.variables, got, c.want)
		}
		for name := range c.variables {
			if !strings.Contains(replicationVariables, "'"+name+"'") {
				t.Errorf("the server is not asked for %s", name)
			}
		}
	}
}
