package mysqlsql

import (
	"errors"
	"testing"

	"github.com/capbus/gocap/internal/sqltx/database/distsql"
)

func TestVitessIsRefused(t *testing.T) {
	t.Parallel()
	for version, want := range map[string]error{"8.4.6-Vitess": distsql.ErrVitess, "5.7.9-vitess-12.0.0": distsql.ErrVitess, "8.4.6": nil} {
		s := mysqlServer{version: version, maxPacket: minPacket}
		if err := s.check(); !errors.Is(err, want) {
			t.Errorf("%s: got %v, want %v", version, err, want)
		}
	}
}

func TestTiDBIsReported(t *testing.T) {
	t.Parallel()
	for version, want := range map[string]int{"8.0.11-TiDB-v8.5.0": 1, "10.11.6-MariaDB": 0, "8.4.0": 0} {
		var d mysql
		d.server.Store(&mysqlServer{version: version, variables: map[string]string{"innodb_flush_log_at_trx_commit": "1"}})
		if got := d.Risks(); len(got) != want {
			t.Errorf("%s: %q", version, got)
		}
	}
}
