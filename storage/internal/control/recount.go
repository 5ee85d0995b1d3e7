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
	gaveUp  bool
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

// GivesUp is called before each queue. Once it has returned true, Apply marks all subscriptions as crowded.
func (r *Recount) GivesUp() bool {
	r.gaveUp = r.gaveUp || time.Since(r.begun) > maxRecountTime
	return r.gaveUp
}

// Add adds rows of a subscription. It ignores the states that need no recount.
func (r *Recount) Add(l storage.LineCount) {
	if slices.Contains(r.states, l.State) {
		r.lines.Add(l)
	}
}

// MarkCrowded notes that a subscription has more rows than were added.
func (r *Recount) MarkCrowded(group, subscriber string) {
	name := storage.SubscriptionName{Group: group, Subscriber: subscriber}
	if !slices.Contains(r.crowded, name) {
		r.crowded = append(r.crowded, name)
	}
}

// Apply replaces the lines of the first count, except where that has the better lower bound for a crowded subscription.
func (r *Recount) Apply(c storage.Counts) storage.Counts {
	if r.gaveUp {
		c.Crowded = []storage.SubscriptionName{{}}
		return c
	}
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
