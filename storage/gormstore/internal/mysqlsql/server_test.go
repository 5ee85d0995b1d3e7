package mysqlsql

import "testing"

func TestTiDBIsReported(t *testing.T) {
	t.Parallel()
	for version, want := range map[string]int{"8.0.11-TiDB-v8.5.0": 1, "10.11.6-MariaDB": 0, "8.4.0": 0} {
		var d mysql
		d.server.Store(&mysqlServer{version: version})
		if got := d.Risks(); len(got) != want {
			t.Errorf("%s: %q", version, got)
		}
	}
}
