package control

import (
	"cmp"
	"slices"
	"time"

	"github.com/capbus/gocap/storage"
)

// FirstRow is the first unfinished row of an owner or of a key.
type FirstRow struct {
	Group, Subscriber string
	DueIn, Age        time.Duration
	Retrying          bool
}

// BySubscription describes each subscription by its row that is due first. It reorders rows.
func BySubscription(rows []FirstRow) (list []storage.SubscriptionWaiting) {
	slices.SortFunc(rows, func(a, b FirstRow) int { return cmp.Compare(a.DueIn, b.DueIn) })
	seen := map[[2]string]bool{}
	for _, r := range rows {
		name := [2]string{r.Group, r.Subscriber}
		if seen[name] {
			continue
		}
		seen[name] = true
		w := storage.SubscriptionWaiting{Group: r.Group, Subscriber: r.Subscriber, Overdue: max(0, -r.DueIn)}
		if r.DueIn <= 0 || r.Retrying {
			w.Age = max(0, r.Age)
		}
		list = append(list, w)
	}
	return list
}
