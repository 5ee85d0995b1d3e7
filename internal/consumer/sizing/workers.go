package sizing

import (
	"context"
	"fmt"
	"math"
	"runtime"
	"sync/atomic"
	"time"

	"github.com/capbus/gocap/internal/consumer/attempt"
	"github.com/capbus/gocap/internal/consumer/cputime"
	"github.com/capbus/gocap/internal/diag/advice"
	"github.com/capbus/gocap/internal/diag/condition"
	"github.com/capbus/gocap/internal/metadata"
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
	// maxCounted bounds the count of the rows in the table.
	maxCounted = 100 * maxSuggested
)

// Workers reviews the workers of one subscription. One goroutine calls Review and ReviewConflicts;
// the other methods are safe for concurrent use.
type Workers struct {
	route        *attempt.Route
	subscription Subscription
	conditions   advice.Conditions

	window       window
	starvedSince time.Time
	conflicts    conflictWatch

	settable atomic.Bool // operators may change the workers
	advice   atomic.Pointer[workersAdvice]
}

// window holds the counters from the start of a period of reviews.
type window struct {
	since time.Time
	cpu   time.Duration
	stats Stats

	reviews   int // since then
	waiting   int // those that found rows which could run on another worker
	saturated int // those that found more such rows than the polls could take
}

// workersAdvice is the number that the backlog warning has computed.
type workersAdvice struct {
	workers int
	at      time.Time
}

// NewWorkers returns the reviewer of a subscription.
func NewWorkers(r *attempt.Route, s Subscription, conditions advice.Conditions) *Workers {
	return &Workers{route: r, subscription: s, conditions: conditions}
}

// Review is called every few seconds, with the result of Connections.Review.
func (w *Workers) Review(ctx context.Context, lacksConnections bool) {
	w.reviewShortage(ctx, lacksConnections)
	w.reviewStarvation(ctx)
}

// Set is called whenever an operator's number of workers is applied, even if there is none. A change ends the advice.
func (w *Workers) Set(changed bool) {
	w.settable.Store(true)
	if changed {
		w.withdrawAdvice()
	}
}

func (w *Workers) withdrawAdvice() {
	w.advice.Store(nil)
	w.conditions.Notes.Remove(string(condition.Backlog), w.route.LogKey())
}

// Advised returns the workers that an operator should set, or 0 without a backlog warning.
func (w *Workers) Advised() int {
	a := w.advice.Load()
	if a == nil || time.Since(a.at) >= advice.ConditionLasts {
		return 0
	}
	return a.workers
}

// count counts a review. Rows behind the head of their key do not count, because no worker could run them.
func (w *window) count(s Stats) {
	inMemory := s.Line.Bytes > 0 && (s.Line.Running >= s.Workers || s.Line.Others > 0) // otherwise a free worker is about to take the row
	w.reviews++
	if s.InTable || inMemory {
		w.waiting++
	}
	if s.InTable && s.WorkersLimitPolls {
		w.saturated++
	}
}

// reviewShortage suggests a Concurrency if the subscription has a backlog, and its workers have limited its
// rate for a window while its handlers mostly waited. With a distant database, they do so even though they
// are idle between polls, because their number decides the size of a poll.
func (w *Workers) reviewShortage(ctx context.Context, lacksConnections bool) {
	now := w.subscription.Stats()
	w.window.count(now)
	from := w.window
	elapsed := time.Since(from.since)
	sameWorkers := from.stats.Workers == now.Workers // not at the first review, or after an operator's change
	if sameWorkers && elapsed < max(shortageWindow, windowAttempts*now.Mean) {
		return
	}
	w.window = window{since: time.Now(), cpu: cputime.Used(), stats: now}
	finished := now.Finished - from.stats.Finished
	if !sameWorkers || finished == 0 || lacksConnections || now.Restrained || w.conflicts.active() {
		return
	}
	usage := float64(now.Worked-from.stats.Worked) / float64(elapsed*time.Duration(now.Workers))
	busy := usage >= 0.75 && (!w.route.Ordered || 2*from.waiting >= from.reviews)
	saturated := usage > 0 && 4*from.saturated >= 3*from.reviews
	computing := w.window.cpu-from.cpu > elapsed*time.Duration(runtime.GOMAXPROCS(0))/2
	if !busy && !saturated || computing || now.Mean < minWaitingHandler {
		return
	}
	backlog := w.subscription.CountBacklog(ctx, maxCounted)
	rate := float64(max(now.Received-from.stats.Received, finished))/elapsed.Seconds() + float64(backlog)/max(drainWithin, now.Mean).Seconds()
	workers := rate * now.Mean.Seconds() / float64(now.BatchSize)
	if !busy {
		workers /= usage
	}
	lasting := int64(backlog) > finished/3
	if lasting {
		w.advise(ctx, min(int(math.Ceil(workers)), maxSuggested), workersForPool(from.stats, now, elapsed), now.Mean)
	}
}

// workersForPool returns how many workers would fill the subscription's slots, given the part of their time
// that the present ones have spent in transactions. Further ones would only queue, ahead of other subscriptions.
func workersForPool(from, to Stats, elapsed time.Duration) int {
	inTx := to.InTx - from.InTx
	if to.Slots == 0 || inTx == 0 {
		return maxSuggested
	}
	worked := min(to.Worked-from.Worked, elapsed*time.Duration(to.Workers)) // other subscriptions may share its workers
	workersPerSlot := max(float64(worked)/float64(inTx), 1)
	return int(min(float64(to.Slots)*workersPerSlot, maxSuggested))
}

func (w *Workers) advise(ctx context.Context, needed, forPool int, mean time.Duration) {
	rt := w.route
	s := w.subscription.Stats() // an operator may have added workers during the count
	if needed <= s.Workers {
		return
	}
	detail := fmt.Sprintf("the handler of %s takes %s, and has %d workers; subscribe.Concurrency(%d) would keep up, "+
		"if what it waits for can take the load", condition.Subscription(rt.Name, rt.Group), mean.Round(time.Millisecond), s.Workers, needed)
	if rt.Ordered {
		detail += " and the messages have that many keys"
	}
	if forPool < needed {
		detail += fmt.Sprintf("; but the handler uses a transaction, and the pool has connections for only %d of these workers, "+
			"so raise MaxConns (pool_max_conns with pgx) before you add more", forPool)
	}
	settable := min(needed, forPool, s.MaxWorkers, metadata.MaxWorkers)
	if w.settable.Load() && settable > s.Workers {
		w.advice.Store(&workersAdvice{workers: settable, at: time.Now()})
		detail += fmt.Sprintf("; `gocap workers %q %d --subscriber %q` or the dashboard adds workers without a deploy", rt.Group, settable, rt.Name)
	}
	w.conditions.Warn(ctx, condition.Backlog, rt.LogKey(), detail)
}

// reviewStarvation warns if the subscription has long had messages for which a spare worker would have started.
func (w *Workers) reviewStarvation(ctx context.Context) {
	s := w.subscription.Stats()
	switch {
	case !s.LacksSpare, s.Line.Rows == 0 && (!s.Yielded || w.subscription.CountBacklog(ctx, maxCounted) == 0):
		w.starvedSince = time.Time{}
	case w.starvedSince.IsZero(), s.LastStart.After(w.starvedSince):
		w.starvedSince = time.Now()
	case time.Since(w.starvedSince) >= LongWait:
		w.conditions.Warn(ctx, condition.Starved, w.route.LogKey(), fmt.Sprintf(
			"%s has no spare worker, because Options.Concurrency is set; set subscribe.Concurrency on the "+
				"subscriptions instead, or give the slow one subscribe.OwnWorkers", condition.Subscription(w.route.Name, w.route.Group)))
	}
}
