package storagetest

import (
	"time"

	"github.com/capbus/gocap/storage"
)

func controlCountWithdrawn(e *env) {
	const most, forever = 10, 2 * storage.KeptForeverFrom
	m := e.join(storage.Inbox)
	withdraw := func() {
		recs := e.acceptedWithKeys(m, make([]string, 2*most)...)
		e.must(m.Share(e.op(), idsOf(recs)...), "share")
		e.control(storage.GiveUp, storage.Inbox, recs[1:]...)
		e.control(storage.Erase, storage.Inbox, recs[0], recs[len(recs)-1])
	}
	// It repeats the count, because the newer failures of other versions can use up the limit.
	wantFailed := func(when string, prepare func(), want, held int) {
		var c storage.Counts
		for range 10 {
			prepare()
			var err error
			c, err = e.store.Count(e.op(), storage.CountQuery{Box: storage.Inbox, Version: e.version, Most: most, SkipWithdrawn: true})
			e.must(err, "count")
			if c.States[storage.StateFailed-1] == (storage.StateCount{State: storage.StateFailed, Rows: want}) && failedInLines(c) == want && c.Held["g"] == held {
				return
			}
		}
		e.Errorf("%s, the counts are %+v, want exactly %d failed rows", when, c, want)
	}
	wantFailed("with only withdrawn rows", withdraw, 0, 0)

	recs := e.acceptedWithKeys(m, "", "", "k")
	e.mustSettle(m,
		storage.Outcome{ID: recs[0].ID, Kind: storage.Fail, After: forever, Error: "not because " + storage.GivenUpError},
		storage.Outcome{ID: recs[1].ID, Kind: storage.Fail, After: forever, Callback: true},
		hold(recs[2]))
	wantFailed("with failures between them", withdraw, 3, 1)

	for range 10 {
		e.mustSettle(m, storage.Outcome{ID: e.acceptedWithKeys(m, "")[0].ID, Kind: storage.Fail, After: time.Hour})
		c, err := e.store.Count(e.op(), storage.CountQuery{Box: storage.Inbox, Version: e.version, Most: most, SkipWithdrawn: true})
		e.must(err, "count")
		if failedInLines(c) > 3 {
			return
		}
		withdraw()
	}
	e.Errorf("the newest failure is not counted if it expires")
}

func failedInLines(c storage.Counts) (rows int) {
	for _, l := range c.Lines {
		if l.State == storage.StateFailed {
			rows += l.Rows
		}
	}
	return rows
}
