package cost

import (
	"context"
	"fmt"
	"maps"
	"slices"
	"testing"
	"time"

	"github.com/capbus/gocap/cap"
	"github.com/capbus/gocap/integration/internal/harness"
	"github.com/capbus/gocap/internal/metadata"
	"github.com/capbus/gocap/internal/testkit/testenv"
	"github.com/capbus/gocap/internal/testkit/testwait"
	"github.com/capbus/gocap/operator"
	"github.com/capbus/gocap/storage"
	"github.com/capbus/gocap/subscribe"
)

func TestMain(m *testing.M) { harness.Main(m, nil) }

const (
	// listingLimit is the most rows that storage.Operator.List scans in a call.
	listingLimit = 20_000
	// keysOfAPage is the default of Options.BatchSize.
	keysOfAPage = 500
)

// backlog is a state of the tables.
type backlog struct {
	siblings int
	rows     rows
	paused   bool  // the first sibling
	sizes    []int // defaults to small and large
}

// work runs beside a backlog of a size, and returns its number of messages, calls or rows.
type work func(t *testing.T, store harness.Store, b backlog, size int) (units int)

type measure struct {
	name string
	run  work
	// most, if set, is a limit for the entries and rows that a unit reads.
	most float64
	// limited means that the reads may grow with the backlog until they reach most.
	limited bool
}

//nolint:paralleltest // the cases of a server share its counters
func TestReadsDoNotGrowWithTheBacklog(t *testing.T) {
	t.Parallel()
	eachServer(t, func(t *testing.T, s server) {
		t.Helper()
		for _, name := range slices.Sorted(maps.Keys(dueBacklogs())) {
			b := dueBacklogs()[name]
			messages := min(keysOfAPage*b.siblings, 1000)
			t.Run("due/"+name, func(t *testing.T) {
				compare(t, s(t), b, measure{name: "a message", run: drain(messages), most: 200})
			})
		}
		t.Run("due/200 siblings", func(t *testing.T) {
			const siblings = 200
			b := backlog{siblings: siblings, rows: func(n int) row { return row{topic: sibling(n / 10 % siblings), key: key(n % 10), body: slow} }}
			compare(t, s(t), b, measure{name: "a message", run: drain(50)})
		})
		for _, name := range slices.Sorted(maps.Keys(waitingBacklogs())) {
			t.Run("waiting/"+name, func(t *testing.T) {
				health := measure{name: "Health", run: checkHealth}
				if name == "retrying" { // its search for failed rows passes those that retry, up to the limit of a listing
					health = measure{name: "Health", run: checkHealth, most: 10 * listingLimit, limited: true} // MariaDB also counts its temporary tables
				}
				compare(t, s(t), waitingBacklogs()[name], health,
					measure{name: "a fresh message", run: publishFresh},
					measure{name: "a start with its first report", run: report},
					measure{name: "Stats with a lower limit", run: readStats},
					measure{name: "a row that the overview counts", run: countAll})
			})
		}
		t.Run("waiting/retrying beyond the limit of a listing", func(t *testing.T) {
			testenv.Full(t)
			b := waitingBacklogs()["retrying"]
			b.sizes = []int{listingLimit, 4 * listingLimit}
			compare(t, s(t), b, measure{name: "Health", run: checkHealth})
		})
		t.Run("outbox/probes", func(t *testing.T) { compareProbes(t, s(t)) })
		t.Run("expired/at different times", func(t *testing.T) { compareCollectors(t, s(t), keepExpiries) })
		t.Run("expired/at one time", func(t *testing.T) { compareCollectors(t, s(t), shareExpiry) })
	})
}

// dueBacklogs are those after an outage.
func dueBacklogs() map[string]backlog {
	all := map[string]backlog{}
	for name, keyOf := range map[string]func(n int) string{
		"no keys":            func(int) string { return "" },
		"ten keys":           func(n int) string { return key(n % 10) },
		"a key for each row": key,
	} {
		for _, siblings := range []int{1, 5} {
			all[fmt.Sprintf("%s in %d subscriptions", name, siblings)] = backlog{siblings: siblings, rows: func(n int) row {
				return row{topic: sibling(n / 10 % siblings), key: keyOf(n), body: slow}
			}}
		}
	}
	return all
}

// waitingBacklogs have no row that can start.
func waitingBacklogs() map[string]backlog {
	const siblings = 10
	return map[string]backlog{
		"paused": {siblings: siblings, paused: true, rows: func(n int) row { return row{topic: sibling(0), key: keyOrNone(n)} }},
		"behind a pause": {siblings: siblings, paused: true, rows: func(n int) row {
			return row{topic: sibling(n % 2), key: key(n / 2)}
		}},
		"retrying": {siblings: siblings, rows: func(n int) row { return row{topic: sibling(n / 2 % 2), key: keyOrNone(n), outcome: storage.Retry} }},
		"behind ten snoozes": {siblings: siblings, rows: func(n int) row {
			if n < 10 {
				return row{topic: sibling(0), key: key(n), outcome: storage.Postpone}
			}
			return row{topic: sibling(1 + n/10%(siblings-1)), key: key(n % 10)}
		}},
		"held": {siblings: siblings, rows: func(n int) row {
			if n < 100 {
				return row{topic: ledger, key: key(n), fault: "declined"}
			}
			return row{topic: ledger, key: key(n % 100)}
		}},
		"delayed":             {siblings: siblings, rows: func(int) row { return row{topic: sibling(1), delayed: true} }},
		"failed":              {siblings: siblings, rows: func(n int) row { return row{topic: sibling(1), key: keyOrNone(n), fault: "declined"} }},
		"without an instance": {siblings: siblings, rows: func(n int) row { return row{topic: absent, key: keyOrNone(n)} }},
	}
}

// compare fails if a unit of work reads twice as much beside the large backlog as beside the small one.
func compare(t *testing.T, db database, b backlog, measures ...measure) {
	t.Helper()
	db.with(t, func(store harness.Store) { b.prepare(t, store) })
	costs := make([][]cost, len(measures))
	stored := 0
	if b.sizes == nil {
		b.sizes = []int{small, large}
	}
	for _, size := range b.sizes {
		db.with(t, func(store harness.Store) {
			b.rows.add(t, store, stored, size)
			awaitLateness(t, store)
		})
		stored = size
		for i, m := range measures {
			costs[i] = append(costs[i], db.cost(t, func(store harness.Store) int { return m.run(t, store, b, size) }))
		}
	}
	for i, m := range measures {
		m.check(t, db, costs[i][0], costs[i][1])
	}
}

func (m measure) check(t *testing.T, db database, ofSmall, ofLarge cost) {
	t.Helper()
	t.Logf("%s: %.1f reads beside the small backlog, and %.1f beside the large one", m.name, ofSmall.perUnit(), ofLarge.perUnit())
	if ofSmall.reads == 0 || ofLarge.reads == 0 {
		t.Errorf("the database has counted no read of %s", m.name)
	}
	withoutNoise := cost{ofLarge.reads - db.noise, ofLarge.units}
	if withoutNoise.perUnit() >= 2*ofSmall.perUnit() && !m.limited {
		t.Errorf("the reads of %s have doubled", m.name)
	}
	if m.most > 0 && !db.countsPages && max(ofSmall.perUnit(), ofLarge.perUnit()) >= m.most {
		t.Errorf("%s must read less than %.0f", m.name, m.most)
	}
}

// prepare defines the subscriptions.
func (b backlog) prepare(t *testing.T, store harness.Store) {
	t.Helper()
	s := start(t, store, b.siblings, 0, subscribe.To(absent, func(context.Context, string) error { return nil }))
	if b.paused {
		_, err := operatorOf(t, store).PauseSubscription(t.Context(), operator.SubscriptionID{Group: group, Subscriber: sibling(0)}, operator.PauseOptions{})
		harness.Must(t, err)
	}
	harness.Stop(t, s.Bus)
}

// awaitLateness returns once the due rows are so late that Health and Stats check whether they wait for a sibling.
func awaitLateness(t *testing.T, store storage.Storage) {
	t.Helper()
	testwait.Eventually(t, "the rows are late", func() bool {
		waiting, err := store.Waiting(t.Context(), storage.Inbox, version, 1)
		harness.Must(t, err)
		return len(waiting) == 0 || waiting[0].Overdue == 0 || waiting[0].Overdue > time.Second
	})
}

func operatorOf(t *testing.T, store storage.Storage) *operator.Operator {
	t.Helper()
	op, err := operator.New(store, operator.Config{})
	harness.Must(t, err)
	return op
}

func drain(messages int) work {
	return func(t *testing.T, store harness.Store, b backlog, _ int) int {
		t.Helper()
		return start(t, withoutScans{Storage: store, firstPage: true}, b.siblings, messages).finish(t)
	}
}

// publishFresh publishes to two siblings, with and without keys.
func publishFresh(t *testing.T, store harness.Store, b backlog, size int) (messages int) {
	t.Helper()
	const total = 100
	s := start(t, withoutScans{Storage: store}, b.siblings, total)
	for n := range total {
		var opts []cap.PublishOption
		if n%4 > 0 {
			opts = append(opts, cap.WithKey(fmt.Sprint("fresh ", size, " ", n)))
		}
		harness.Must(t, s.Publish(t.Context(), cap.NoTx, sibling(1+n%2), "fresh", opts...))
		testwait.Eventually(t, "the message is handled", func() bool { return s.handled.Load() > int64(n) })
	}
	return s.finish(t)
}

func checkHealth(t *testing.T, store harness.Store, b backlog, _ int) (calls int) {
	t.Helper()
	const total = 5
	s := start(t, withoutScans{Storage: store}, b.siblings, 0)
	defer harness.Stop(t, s.Bus)
	for range total {
		h := harness.Health(t.Context(), t, s.Bus)
		isAbsent := b.rows(0).topic == absent
		if !h.OK || h.Groups[0].Unhandled.Overdue > 0 && !isAbsent {
			t.Fatalf("the group is overdue by %s, and Health has the reasons %q", h.Groups[0].Unhandled.Overdue, h.Reasons)
		}
	}
	return total
}

// report waits for a periodic report, which is the first to list a published topic.
func report(t *testing.T, store harness.Store, b backlog, _ int) (reports int) {
	t.Helper()
	s := start(t, withoutScans{Storage: store}, b.siblings, 1)
	harness.Must(t, s.Publish(t.Context(), cap.NoTx, sibling(1), "fresh"))
	time.Sleep(metadata.SyncInterval) // or the test's own reads would count
	testwait.Eventually(t, "the instance has reported", func() bool {
		instances, err := operatorOf(t, store).Instances(t.Context())
		harness.Must(t, err)
		return len(instances[0].Publishes) > 0
	})
	return s.finish(t)
}

// readStats lowers the limit of Stats, because the default one lies between the two backlogs.
func readStats(t *testing.T, store harness.Store, b backlog, _ int) (calls int) {
	t.Helper()
	const total = 5
	s := start(t, withoutScans{Storage: store}, b.siblings, 0)
	defer harness.Stop(t, s.Bus)
	for range total {
		op := operatorOf(t, store).WithStatsLimit(1000)
		stats, err := op.Stats(t.Context())
		harness.Must(t, err)
		_, err = op.SubscriptionStats(t.Context(), stats)
		harness.Must(t, err)
	}
	return total
}

// countAll makes the calls by which the overview counts every row, up to storage.MaxCount.
func countAll(t *testing.T, store harness.Store, b backlog, size int) (rows int) {
	t.Helper()
	s := start(t, withoutScans{Storage: store}, b.siblings, 0)
	defer harness.Stop(t, s.Bus)
	op := operatorOf(t, store)
	census, err := op.Census(t.Context())
	harness.Must(t, err)
	if census.Total() != size {
		t.Errorf("the overview counts %d of %d rows", census.Total(), size)
	}
	_, err = op.BlockedKeys(t.Context())
	harness.Must(t, err)
	_, err = op.WithCensus(census).Stats(t.Context())
	harness.Must(t, err)
	return size
}
