package monitor

import (
	"cmp"
	"maps"
	"slices"
	"time"

	"github.com/capbus/gocap/internal/consumer"
	"github.com/capbus/gocap/operator"
	"github.com/capbus/gocap/storage"
)

// minRunningRow is how long an attempt must have run for Instance.RunningRows. A quicker one has
// usually ended before anybody reads the report.
const minRunningRow = time.Second

// activity is the part of a description that changes with the traffic. It is sampled once a tick,
// which bounds the writes.
type activity struct {
	sampledAt    time.Time
	running      []operator.Running
	runningCount int
	runningRows  []operator.RunningRows
	busy         map[operator.SubscriptionID]int // the running attempts of each
	taken        map[operator.SubscriptionID]int // see operator.SubscriptionState.Taken
	queues       []operator.QueueDepth
	recounts     int
	publishes    []string
}

// equal is false for two samples while an attempt runs, because operators measure its duration up to the report.
func (a activity) equal(b activity) bool {
	idle := a.runningCount == 0 && b.runningCount == 0
	return (idle || a.sampledAt.Equal(b.sampledAt)) && sameDepths(a.queues, b.queues) && a.recounts == b.recounts && len(a.publishes) == len(b.publishes)
}

func (a activity) addUsage(s *operator.SubscriptionState) {
	s.Busy = a.busy[s.SubscriptionID]
	s.Taken = min(a.taken[s.SubscriptionID], max(s.Workers-s.Busy, 0)) // a spare worker adds to Busy
}

func (r *Reporter) sample() {
	var running []operator.Running
	for rec, since := range r.e.Sending.Pulse().Rows() {
		id := rec.ID.String()
		running = append(running, operator.Running{Box: storage.Outbox.String(), ID: id, MessageID: id, Topic: rec.Topic, Since: since.UTC()})
	}
	busy := map[operator.SubscriptionID]int{}
	runs := r.e.Consumer.Runs()
	for run, id := range runs {
		busy[operator.SubscriptionID{Group: run.Group, Subscriber: run.Subscriber}]++
		x := operator.Running{Box: storage.Inbox.String(), MessageID: run.MessageID, Topic: run.Topic, Group: run.Group, Since: run.Since.UTC()}
		x.Subscriber = run.Subscriber
		x.Timeout = r.e.Consumer.TimeoutOf(run)
		if id != (storage.ID{}) {
			x.ID = id.String()
		}
		running = append(running, x)
	}
	slices.SortFunc(running, func(a, b operator.Running) int {
		return cmp.Or(a.Since.Compare(b.Since), cmp.Compare(a.ID, b.ID), cmp.Compare(a.MessageID, b.MessageID))
	})
	r.seen = activity{sampledAt: time.Now(), running: listed(running), runningCount: len(running), busy: busy, publishes: r.topics.list()}
	r.seen.runningRows = r.runningRows(runs)
	r.seen.taken = map[operator.SubscriptionID]int{}
	for _, s := range r.self.Subscriptions {
		if len(runs) > 0 && !s.BrokerRetry {
			r.seen.taken[s.ID()] = r.e.Consumer.TakenWorkers(s.Group, s.Name)
		}
	}
	r.seen.queues, r.seen.recounts = r.queues.latest()
}

func (r *Reporter) runningRows(runs map[*consumer.Run]storage.ID) (list []operator.RunningRows) {
	oldestFirst := slices.SortedFunc(maps.Keys(runs), func(a, b *consumer.Run) int { return a.Since.Compare(b.Since) })
	spare := operator.MaxRunningRows
	for _, run := range oldestFirst {
		if spare == 0 || time.Since(run.Since) < minRunningRow {
			break
		}
		ids := r.e.Consumer.BatchOf(run)
		if ids == nil {
			ids = []storage.ID{runs[run]}
		}
		if ids[0] == (storage.ID{}) { // its group has no inbox
			continue
		}
		rows := operator.RunningRows{Since: run.Since.UTC()}
		for _, id := range ids[:min(len(ids), spare)] {
			rows.IDs = append(rows.IDs, id.String())
		}
		spare -= len(rows.IDs)
		list = append(list, rows)
	}
	return list
}

// listed shortens a sorted list to operator.MaxRunning. It prefers the first attempt of each subscription,
// without which package overdue would take a handler within its timeout for a stall.
func listed(running []operator.Running) (list []operator.Running) {
	first := map[[2]string]int{}
	for i, x := range slices.Backward(running) {
		first[[2]string{x.Group, x.Subscriber}] = i
	}
	spare := operator.MaxRunning - len(first)
	for i, x := range running {
		if first[[2]string{x.Group, x.Subscriber}] == i {
			list = append(list, x)
		} else if spare > 0 {
			list = append(list, x)
			spare--
		}
	}
	return list[:min(len(list), operator.MaxRunning)]
}
