package pgsql

import (
	"strings"
	"testing"

	"github.com/capbus/gocap/storage"
)

func TestOldSnapshotIsNamedWithItsRoundedAge(t *testing.T) {
	t.Parallel()
	for _, c := range []struct {
		snapshot

		want string
	}{
		{snapshot{seconds: -1}, ""},
		{snapshot{pid: 7, txs: 1_000_000, seconds: 29}, ""},
		{snapshot{pid: 7, txs: 999, seconds: 3600}, ""},
		{snapshot{pid: 7, txs: 1000, seconds: 59}, "process 7 is over 30s old"},
		{snapshot{pid: 7, txs: 1000, seconds: 3600}, "process 7 is over 32m0s old"},
		{snapshot{pid: 7, txs: 49_999, seconds: -1}, ""},
		{snapshot{pid: 7, txs: 250_000, seconds: -1}, "process 7 is over 200000 transactions old"},
	} {
		var got string
		if risks := c.risks(); len(risks) > 0 && risks[0].Kind == storage.RiskSlowness {
			got = risks[0].Text
		}
		if !strings.Contains(got, c.want) || c.want == "" && got != "" {
			t.Errorf("%+v: got %q, want %q", c.snapshot, got, c.want)
		}
	}
}
