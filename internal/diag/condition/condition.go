// Package condition decodes the health notes of an instance's stored report. Reports have only the texts, also those of
// other releases, so the phrases here must not change. No other code decides by a note's wording.
package condition

import (
	"slices"
	"strings"
)

// Kind is what a note, or a reason why an instance is unhealthy, is about. Its value is a phrase of the text.
type Kind string

// The kinds whose details differ between instances. Such a note consists of this heading, a colon and the details.
const (
	Backlog      Kind = "a subscription has a backlog while this process uses little CPU"
	Starved      Kind = "messages wait for the long handlers of other subscriptions"
	Conflicts    Kind = "handlers lose much of their time to deadlocks or other conflicts"
	Overrun      Kind = "a handler has outlived its timeout"
	Expiring     Kind = "the messages of a subscription keep expiring"
	Failing      Kind = "most attempts of a subscription fail"
	EarlierRows  Kind = "an order waits for the messages from before it was set up"
	PoolShort    Kind = "handlers wait for database connections"
	PoolCrowded  Kind = "requests and messages wait for database connections"
	LeasesExpire Kind = "leases have repeatedly expired while heartbeats got no reply and handlers had open transactions"
)

// The kinds whose phrase can be anywhere in the text.
const (
	AllFailed         Kind = "have all failed"
	BreakerOpen       Kind = "the circuit breaker of"
	FailedPermanently Kind = "messages have failed permanently"
	Parked            Kind = "parked messages in the broker"
	Held              Kind = "are held"
	NoSubscription    Kind = "have no subscription"
	Paused            Kind = "was paused by"
	SagasStuck        Kind = "sagas need attention"
	SagasLate         Kind = "sagas are past a deadline"
	ScheduleConflict  Kind = "a schedule does not run"
	Unroutable        Kind = "are unroutable"
	NoSubscriber      Kind = "which has no subscriber"
	NotReceiving      Kind = "does not receive yet"
	NotServedHere     Kind = "this bus does not serve it"
	NotServed         Kind = "which no instance serves"
	SharedTables      Kind = "shares these tables"
	IndexMissing      Kind = "an index is missing"
	DurabilityUnknown Kind = "durability could not be checked"
	NoKeys            Kind = "an ordered subscription"
	SeparateOrders    Kind = "separate ordered subscriptions"
	ArrivalOrder      Kind = "the order of their arrival"
)

// Headings returns the kinds that are headings.
func Headings() []Kind {
	return []Kind{Backlog, Starved, Conflicts, Overrun, Expiring, Failing, EarlierRows, PoolShort, PoolCrowded, LeasesExpire}
}

// Phrases returns the kinds that are no headings.
func Phrases() []Kind {
	return []Kind{
		AllFailed, BreakerOpen, FailedPermanently, Parked, Held, NoSubscription, Paused, SagasStuck, SagasLate, ScheduleConflict, Unroutable,
		NoSubscriber, NotReceiving, NotServedHere, NotServed, SharedTables, IndexMissing, DurabilityUnknown, NoKeys, SeparateOrders, ArrivalOrder,
	}
}

// Subject is a subscription, or only a group.
type Subject struct{ Group, Subscriber string }

// Note is a decoded text.
type Note struct {
	Kind    Kind    // empty if it is unknown
	Headed  bool    // the text begins with its kind, and the rest are details
	Subject Subject // as far as it is known
	// OfSubscription means that it is about a subscription, even if that is unknown.
	OfSubscription bool
}

// Decode returns the meaning of a text, which can be about one of the known subscriptions. The first phrase and the
// first name count, because a text can end with the error of a handler.
func Decode(text string, known []Subject) Note {
	n := Note{Kind: first(text, slices.Concat(Headings(), Phrases()), func(k Kind) string { return string(k) })}
	n.Headed = slices.Contains(Headings(), n.Kind) && strings.HasPrefix(text, string(n.Kind)+": ")
	n.Subject = first(text, known, func(s Subject) string { return Subscription(s.Subscriber, s.Group) })
	if n.Subject.Group == "" {
		n.Subject.Group = first(text, known, func(s Subject) string { return "group " + s.Group + " " }).Group
	}
	n.OfSubscription = n.Subject.Subscriber != "" || strings.HasPrefix(text, "subscription ")
	return n
}

// first returns the candidate whose phrase comes first. The longest one wins, because one name can begin with another.
func first[T any](text string, candidates []T, phraseOf func(T) string) (found T) {
	at, length := len(text), 0
	for _, c := range candidates {
		phrase := phraseOf(c)
		if i := strings.Index(text, phrase); i >= 0 && (i < at || i == at && len(phrase) > length) {
			found = c
			at = i
			length = len(phrase)
		}
	}
	return found
}

// Subscription is how the details name the subscription that a note is about.
func Subscription(name, group string) string { return "subscription " + name + " of group " + group }
