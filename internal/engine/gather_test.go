package engine

import (
	"testing"
	"testing/synctest"
	"time"

	"github.com/capbus/gocap/storage"
)

func TestOnlyOrdinarySuccessesWaitForABatch(t *testing.T) {
	t.Parallel()
	synctest.Test(t, func(t *testing.T) {
		for name, c := range map[string]struct {
			rec   storage.Record
			claim claim
			kind  storage.OutcomeKind
			rows  int
			want  time.Duration
		}{
			"success":       {kind: storage.Succeed, rows: 1, want: gatherLimit},
			"enough":        {kind: storage.Succeed, rows: 5},
			"failure":       {kind: storage.Retry, rows: 1},
			"after a crash": {kind: storage.Succeed, rows: 1, claim: suspect},
			"large":         {kind: storage.Succeed, rows: 1, rec: storage.Record{Body: make([]byte, gatherBytes)}},
			"some keys":     {kind: storage.Succeed, rows: 1, rec: storage.Record{Key: "k"}, want: keyedGatherLimit},
			"all keys":      {kind: storage.Succeed, rows: 3, rec: storage.Record{Key: "k"}},
		} {
			var g gathering
			for range c.rows {
				g.add(completion{row: &Row{Record: &c.rec, claim: c.claim}, outcome: storage.Outcome{Kind: c.kind}})
			}
			if got := g.wait(time.Second, 5, 3); got != c.want {
				t.Errorf("%s: waits %s, want %s", name, got, c.want)
			}
		}
	})
}
