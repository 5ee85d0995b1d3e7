package operator

import (
	"cmp"
	"context"
	"slices"
	"time"

	"github.com/capbus/gocap/storage"
)

// MaxGrouped is how many of the newest failures of a box Failures examines. It also passes over up to MostCounted messages
// that an operator has given up or erased.
const MaxGrouped = 2 * storage.MaxPage

// MaxCauses is how many groups Failures.Add keeps.
const MaxCauses = 1000

// FailureGroup is the set of messages with one topic, subscription and cause.
type FailureGroup struct {
	Topic string `json:"topic"`
	Group string `json:"group,omitempty"`
	// Subscriber is empty in the outbox, and if no subscription matches.
	Subscriber string `json:"subscriber,omitempty"`
	// Cause is the GeneralCause of the messages, and selects them as Filter.Cause.
	Cause string `json:"cause"`
	Count int    `json:"count"`
	// More means that Count is a lower bound, because Failures.Rest may include newer messages of the group.
	More bool `json:"more,omitempty"`
	// Withdrawn means that an operator has given them up or erased them.
	Withdrawn bool `json:"withdrawn,omitempty"`
	// NotDue is how many of them wait for a retry that is not due yet.
	NotDue int `json:"not_due,omitempty"`
	// Oldest is when the first of them was added.
	Oldest time.Time `json:"oldest"`
	// LastFailed is the latest FailedAt among them.
	LastFailed time.Time `json:"last_failed,omitzero"`
	// Newest is the last of them, without content.
	Newest *Message `json:"newest"`
}

// OtherFailures sums up the messages whose groups are not listed.
type OtherFailures struct {
	Count  int       `json:"count"`
	Oldest time.Time `json:"oldest"`
}

// Failures is the result of Operator.Failures.
type Failures struct {
	Groups []*FailureGroup `json:"groups"` // the largest first, but all that are Withdrawn last
	// Rest is set by Add if there are more than MaxCauses groups.
	Rest OtherFailures `json:"rest,omitzero"`
	// Partial means that older failures were not examined, so counts are lower bounds.
	Partial bool `json:"partial,omitempty"`
	// Next is set with Partial. Pass it to FailuresAfter for the older failures.
	Next string `json:"-"`
}

// Failures groups the messages that match f by topic, subscription and cause. f.States defaults
// to Failed.
func (o *Operator) Failures(ctx context.Context, f Filter) (Failures, error) {
	return o.FailuresAfter(ctx, f, "")
}

// FailuresAfter is Failures for the messages that an earlier call did not examine. after is
// that call's Next. Failures.Add merges the results.
func (o *Operator) FailuresAfter(ctx context.Context, f Filter, after string) (Failures, error) {
	if len(f.States) == 0 {
		f.States = []State{Failed}
	}
	var out Failures
	groups := map[failureKey]*FailureGroup{}
	p, start := Page{Limit: storage.MaxPage, After: after}, time.Now()
	for pages, withdrawn := 0, 0; pages*storage.MaxPage-min(withdrawn, MostCounted) < MaxGrouped; pages++ {
		l, err := o.List(ctx, f, p)
		if err != nil {
			return Failures{}, err
		}
		for _, m := range l.Messages {
			k := failureKey{m.Service, m.Topic, m.Group, m.Subscriber, GeneralCause(m.LastError)}
			g := groups[k]
			if g == nil {
				g = &FailureGroup{Topic: k.topic, Group: k.group, Subscriber: k.subscriber, Cause: k.cause, Newest: m, Withdrawn: m.withdrawn()}
				groups[k] = g
				out.Groups = append(out.Groups, g)
			}
			g.Count++
			if m.withdrawn() {
				withdrawn++
			}
			if time.Until(m.DueAt) > 0 {
				g.NotDue++
			}
			g.Oldest = m.AddedAt
			if m.FailedAt.After(g.LastFailed) {
				g.LastFailed = m.FailedAt
			}
		}
		if p.After = l.Next; p.After == "" || o.scanTime > 0 && time.Since(start) >= o.scanTime {
			break
		}
	}
	newest := make([]*Message, len(out.Groups))
	for i, g := range out.Groups {
		newest[i] = g.Newest
	}
	o.MarkSubscriptionGone(ctx, newest...)
	out.Partial = p.After != ""
	out.Next = p.After
	slices.SortStableFunc(out.Groups, inOrderOfUrgency)
	return out, nil
}

// Add merges the failures of a later page into f, and takes over that page's Partial and Next. It keeps the
// first MaxCauses groups and sums up the others in Rest, so that memory is bounded.
func (f *Failures) Add(older Failures) {
	known := make(map[failureKey]*FailureGroup, len(f.Groups))
	for _, g := range f.Groups {
		known[g.key()] = g
	}
	for _, g := range older.Groups {
		sum := known[g.key()]
		if sum == nil {
			sum = &FailureGroup{Topic: g.Topic, Group: g.Group, Subscriber: g.Subscriber, Cause: g.Cause, Newest: g.Newest, Withdrawn: g.Withdrawn, More: f.Rest.Count > 0}
			f.Groups = append(f.Groups, sum)
		}
		sum.Count += g.Count
		sum.NotDue += g.NotDue
		sum.Oldest = earlier(sum.Oldest, g.Oldest)
		sum.More = sum.More || g.More
		if g.LastFailed.After(sum.LastFailed) {
			sum.LastFailed = g.LastFailed
		}
	}
	f.Rest.add(older.Rest.Count, older.Rest.Oldest)
	slices.SortStableFunc(f.Groups, inOrderOfUrgency)
	kept := min(len(f.Groups), MaxCauses)
	for _, g := range f.Groups[kept:] {
		f.Rest.add(g.Count, g.Oldest)
	}
	f.Groups = slices.Delete(f.Groups, kept, len(f.Groups))
	f.Partial = older.Partial
	f.Next = older.Next
}

// Total returns the number of messages in the groups and in Rest.
func (f *Failures) Total() int {
	total := f.Rest.Count
	for _, g := range f.Groups {
		total += g.Count
	}
	return total
}

type failureKey struct{ service, topic, group, subscriber, cause string }

func (g *FailureGroup) key() failureKey {
	return failureKey{g.Newest.Service, g.Topic, g.Group, g.Subscriber, g.Cause}
}

func inOrderOfUrgency(a, b *FailureGroup) int {
	switch {
	case a.Withdrawn == b.Withdrawn:
		return cmp.Compare(b.Count, a.Count)
	case a.Withdrawn:
		return 1
	}
	return -1
}

func (r *OtherFailures) add(count int, oldest time.Time) {
	r.Count += count
	r.Oldest = earlier(r.Oldest, oldest)
}

// earlier returns the earlier of two times, and ignores a zero one.
func earlier(a, b time.Time) time.Time {
	if a.IsZero() || !b.IsZero() && b.Before(a) {
		return b
	}
	return a
}
