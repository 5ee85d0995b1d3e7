package control

import (
	"slices"
	"time"

	"github.com/capbus/gocap/storage"
)

const (
	// maxRecounted bounds the rows that a recount reads of each queue.
	maxRecounted = 10_000
	// maxRecountTime keeps many queues on a slow link from delaying the first count's result.
	maxRecountTime = 4 * time.Second
)

// Recount counts each subscription's backlog separately, after one large backlog has used up the limit of a count.
type Recount struct {
	// Most is the limit for each queue of a subscription.
	Most int

	begun   time.Time
	states  []storage.State // whose counts were cut
	lines   Lines
	crowded []storage.SubscriptionName
}

// NewRecount returns nil if the backlogs in c are complete.
func NewRecount(q storage.CountQuery, c storage.Counts) *Recount {
	r := &Recount{Most: min(q.Most, maxRecounted), begun: time.Now(), lines: Lines{}}
	for _, count := range c.States {
		if count.More && (count.State == storage.StateScheduled || count.State == storage.StateRetrying) {
			r.states = append(r.states, count.State)
		}
	}
	if len(r.states) == 0 {
		return nil
	}
	return r
}

// Skips is called before each queue. Once the time is used up, it marks the subscription as crowded, and returns true.
func (r *Recount) Skips(group, subscriber string) bool {
	late := time.Since(r.begun) > maxRecountTime
	if late {
		r.MarkCrowded(group, subscriber)
	}
	return late
}

// Add adds rows of a subscription. It ignores the states that need no recount.
func (r *Recount) Add(l storage.LineCount) {
	if slices.Contains(r.states, l.State) {
		r.lines.Add(l)
	}
}

// MarkCrowded notes that a subscription may have more rows than were added.
func (r *Recount) MarkCrowded(group, subscriber string) {
	name := storage.SubscriptionName{Group: group, Subscriber: subscriber}
	if !slices.Contains(r.crowded, name) {
		r.crowded = append(r.crowded, name)
	}
}

// Apply replaces the lines of the first count, except where that has the better lower bound for a crowded subscription.
func (r *Recount) Apply(c storage.Counts) storage.Counts {
	for _, first := range c.Lines {
		crowded := slices.Contains(r.crowded, storage.SubscriptionName{Group: first.Group, Subscriber: first.Subscriber})
		if !slices.Contains(r.states, first.State) || crowded && first.Rows > r.lines[keyOf(first)].Rows {
			r.lines[keyOf(first)] = first
		}
	}
	c.Lines = r.lines.Sorted()
	c.Crowded = r.crowded
	return c
}
