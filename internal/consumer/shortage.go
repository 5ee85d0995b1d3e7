package consumer

import (
	"context"
	"fmt"
	"math"
	"runtime"
	"time"

	"github.com/capbus/gocap/internal/consumer/cputime"
	"github.com/capbus/gocap/internal/metadata"
	"github.com/capbus/gocap/storage"
)

const (
	// shortageWindow is how long a subscription must lack workers before that is reported.
	shortageWindow = 30 * time.Second
	// windowAttempts lengthens the window for long handlers, whose time is counted only when they end.
	windowAttempts = 4
	// drainWithin is the time in which the suggested workers would handle the backlog.
	drainWithin = time.Minute
	// minWaitingHandler is the least duration of a handler for which more workers are suggested.
	minWaitingHandler = 5 * time.Millisecond
	maxSuggested      = 1000
	// longKeyWait is how long a key must wait for its poll to count as waiting for a worker.
	longKeyWait = time.Second

	backlogWarning = "a subscription has a backlog while this process uses little CPU"
)

// shortage holds the counters from the start of a window. Only ReviewCapacity uses it.
type shortage struct {
	since              time.Time
	cpu, worked        time.Duration
	received, finished int64
	workers            int

	reviews   int // since then
	waiting   int // those that found rows which could run on another worker
	saturated int // those that found more such rows than the polls could take
}

// noteWaiting counts a review. Rows behind the head of their key do not count, because no worker could run them.
func (rt *route) noteWaiting() {
	c, s := rt.group.c, &rt.shortage
	inTable := rt.behind.Load() || c.sharing != nil && c.sharing.KeysWait != nil && c.sharing.KeysWait(rt.Group, rt.Name, longKeyWait)
	line := rt.pool.queue.Load(rt)
	inMemory := line.Bytes > 0 && (line.Running >= rt.workers() || line.Others > 0) // otherwise a free worker is about to take the row
	if s.reviews++; inTable || inMemory {
		s.waiting++
	}
	if inTable && rt.snapshot(c.shares(c.cfg.Renewer.Current())).WorkersLimitPolls() {
		s.saturated++
	}
}

// reviewWorkers suggests a Concurrency if the subscription has a backlog, and its workers have limited its
// rate for a window while its handlers mostly waited. With a distant database, they do so even though they
// are idle between polls, because their number decides the size of a poll.
func (rt *route) reviewWorkers(ctx context.Context, lacksConnections bool) {
	rt.noteWaiting()
	from := rt.shortage
	elapsed, finished := time.Since(from.since), rt.finished.Load()-from.finished
	mean, _ := rt.duration.get()
	sameWorkers := from.workers == rt.workers() // not at the first review, or after an operator's change
	if sameWorkers && elapsed < max(shortageWindow, windowAttempts*mean) {
		return
	}
	now := shortage{
		since: time.Now(), cpu: cputime.Used(), worked: time.Duration(rt.pool.worked.Load()),
		received: rt.received.Load(), finished: from.finished + finished, workers: rt.workers(),
	}
	rt.shortage = now
	if !sameWorkers || finished == 0 || lacksConnections || rt.isRestrained() || rt.conflicts.active() {
		return
	}
	usage := float64(now.worked-from.worked) / float64(elapsed*time.Duration(rt.workers()))
	busy := usage >= 0.75 && (!rt.Ordered || 2*from.waiting >= from.reviews)
	saturated := usage > 0 && 4*from.saturated >= 3*from.reviews
	computing := now.cpu-from.cpu > elapsed*time.Duration(runtime.GOMAXPROCS(0))/2
	if !busy && !saturated || computing || mean < minWaitingHandler {
		return
	}
	backlog := rt.countBacklog(ctx)
	rate := float64(max(now.received-from.received, finished))/elapsed.Seconds() + float64(backlog)/max(drainWithin, mean).Seconds()
	workers := rate * mean.Seconds() / float64(rt.batchSize())
	if !busy {
		workers /= usage
	}
	needed := min(int(math.Ceil(workers)), maxSuggested)
	if lasting := int64(backlog) > finished/3; lasting && needed > rt.workers() {
		rt.adviseWorkers(ctx, needed, mean)
	}
}

// isRestrained reports whether the subscription is slowed down on purpose.
func (rt *route) isRestrained() bool {
	return rt.Limited() || rt.breaker.IsOpen() || rt.Paused() || rt.workers() < rt.declaredWorkers()
}

func (rt *route) adviseWorkers(ctx context.Context, needed int, mean time.Duration) {
	detail := fmt.Sprintf("the handler of subscription %s of group %s takes %s, and has %d workers; subscribe.Concurrency(%d) would keep up, "+
		"if what it waits for can take the load", rt.Name, rt.Group, mean.Round(time.Millisecond), rt.workers(), needed)
	if rt.Ordered {
		detail += " and the messages have that many keys"
	}
	if settable := min(needed, rt.maxWorkers(), metadata.MaxWorkers); rt.scale.allowed.Load() && settable > rt.workers() {
		rt.scale.advice.Store(&workersAdvice{workers: settable, at: time.Now()})
		detail += fmt.Sprintf("; `gocap workers %q %d --subscriber %q` or the dashboard adds workers without a deploy", rt.Group, settable, rt.Name)
	}
	rt.group.c.warn(ctx, backlogWarning, rt.LogKey(), detail)
}

// countBacklog returns the rows that wait in memory, plus those in the table and the broker as far as they are known.
func (rt *route) countBacklog(ctx context.Context) int {
	c, stored := rt.group.c, 0
	if lease := c.cfg.Renewer.Current(); c.shares(lease) {
		stored, _ = lease.Backlog(ctx, storage.BacklogQuery{Group: rt.Group, Subscriber: rt.Name, Keyed: rt.Ordered, Limit: 100 * maxSuggested})
	}
	line := rt.pool.queue.Load(rt)
	return stored + max(0, line.Rows-line.Running*rt.batchSize()) + rt.group.inBroker()
}

// SetBrokerBacklog records how many messages of one of Groups wait in the broker.
func (c *Consumer) SetBrokerBacklog(group string, messages int) {
	c.group(group).brokerBacklog.Store(int64(messages))
}

// inBroker divides the broker's backlog evenly, because the broker does not know the subscriptions.
func (g *group) inBroker() int { return int(g.brokerBacklog.Load()) / len(g.routes) }
