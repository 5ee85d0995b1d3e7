package cost

import (
	"testing"
	"time"

	"github.com/capbus/gocap/integration/internal/harness"
	"github.com/capbus/gocap/storage"
)

// compareProbes is compare for a worker's probes for the jobs of other processes, beside jobs that are delayed or have a key.
func compareProbes(t *testing.T, db database) {
	t.Helper()
	var costs []cost
	stored := 0
	for _, size := range []int{small, large} {
		db.with(t, func(store harness.Store) {
			harness.Must(t, store.Migrate(t.Context()))
			for ; stored < size; stored += batch {
				appendAll(t, store, waitingJobs(stored))
			}
		})
		costs = append(costs, db.cost(t, func(store harness.Store) int { return probe(t, store) }))
	}
	measure{name: "a job with two probes", most: 50}.check(t, db, costs[0], costs[1])
}

func newJob() *storage.Record {
	rec := row{topic: sibling(0)}.record()
	return &storage.Record{ID: rec.ID, Version: version, Topic: rec.Topic, Headers: []byte("{}"), Body: rec.Body}
}

// waitingJobs returns a batch of unowned jobs that no probe takes.
func waitingJobs(first int) []*storage.Record {
	jobs := make([]*storage.Record, batch)
	for n := range jobs {
		jobs[n] = newJob()
		if n%2 == 0 {
			jobs[n].Delay = time.Hour
		} else {
			jobs[n].Key = key(first + n)
		}
	}
	return jobs
}

// probe publishes jobs, and makes an empty probe before the one that finds each.
func probe(t *testing.T, store harness.Store) (jobs int) {
	t.Helper()
	worker := join(t, store, storage.Outbox)
	take := func() int {
		recs, err := worker.TakeOver(t.Context(), storage.Query{Lanes: []storage.Lane{{Limit: batch}}, Unowned: true})
		harness.Must(t, err)
		return len(recs)
	}
	for jobs < 200 {
		jobs += take()
		appendAll(t, store, []*storage.Record{newJob()})
		jobs += take()
	}
	harness.Must(t, worker.Leave(t.Context()))
	return jobs
}
