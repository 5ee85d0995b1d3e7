package control

import (
	"cmp"
	"maps"
	"slices"
	"time"

	"github.com/capbus/gocap/storage"
)

// FirstRow is the first unfinished row of an owner or of a key.
type FirstRow struct {
	storage.KeyHead // as in storage.WaitingRow

	Group      string
	DueIn, Age time.Duration
	Retrying   bool
}

// BySubscription describes each subscription by its row that is due first. It reorders rows.
func BySubscription(rows []FirstRow) (list []storage.SubscriptionWaiting) {
	slices.SortFunc(rows, func(a, b FirstRow) int { return cmp.Compare(a.DueIn, b.DueIn) })
	places := map[storage.SubscriptionName]int{}
	for _, r := range rows {
		row := storage.WaitingRow{KeyHead: r.KeyHead, Overdue: max(0, -r.DueIn)}
		if r.DueIn <= 0 || r.Retrying {
			row.Age = max(0, r.Age)
		}
		name := storage.SubscriptionName{Group: r.Group, Subscriber: r.Subscriber}
		if _, seen := places[name]; !seen {
			places[name] = len(list)
			list = append(list, storage.SubscriptionWaiting{Group: r.Group, Subscriber: r.Subscriber, Overdue: row.Overdue, Age: row.Age})
		}
		w := &list[places[name]]
		w.Rows = append(w.Rows, row)
	}
	return list
}

// Lines sums the counts of equal lines.
type Lines map[storage.LineCount]storage.LineCount

func keyOf(l storage.LineCount) storage.LineCount {
	return storage.LineCount{State: l.State, Group: l.Group, Topic: l.Topic, Subscriber: l.Subscriber}
}

// Add adds the counts of a line.
func (all Lines) Add(l storage.LineCount) {
	key := keyOf(l)
	sum := cmp.Or(all[key], key)
	sum.Rows += l.Rows
	if l.State != storage.StateFailed && l.NotDue > 0 {
		if sum.NotDue == 0 || l.NextDueIn < sum.NextDueIn {
			sum.NextDueIn = l.NextDueIn
		}
		sum.NotDue += l.NotDue
	}
	all[key] = sum
}

// Sorted returns the sums in the order of storage.Counts.
func (all Lines) Sorted() []storage.LineCount {
	return slices.SortedFunc(maps.Values(all), func(a, b storage.LineCount) int {
		return cmp.Or(cmp.Compare(a.State, b.State), cmp.Compare(a.Group, b.Group), cmp.Compare(a.Topic, b.Topic))
	})
}
