// Package sibling says which subscriptions of a group keep the order of a publisher's key together. A row waits for
// the unfinished rows of its key with a lower seq in its siblings, so no two rows wait for each other.
package sibling

import (
	"maps"
	"slices"

	"github.com/capbus/gocap/internal/message/ids"
	"github.com/capbus/gocap/internal/message/pattern"
	"github.com/capbus/gocap/internal/message/wire"
)

// Set has the subscriptions of one group and program that have siblings. A nil one has none. It does not change, and
// neither may the slices that it returns.
type Set struct {
	names []string
	of    map[string][]string
}

// NewSet takes the topics of the subscriptions with the default order, by name. Two are siblings unless their
// topics overlap, because a slow audit of all topics must not delay their handlers. It returns nil if none are.
func NewSet(topics map[string]string) *Set {
	s := &Set{of: map[string][]string{}}
	names := slices.Sorted(maps.Keys(topics))
	for _, name := range names {
		for _, other := range names {
			if !pattern.Overlap(topics[name], topics[other]) {
				s.of[name] = append(s.of[name], other)
			}
		}
	}
	if len(s.of) == 0 {
		return nil
	}
	s.names = slices.Sorted(maps.Keys(s.of))
	return s
}

// Names returns all that have a sibling, sorted.
func (s *Set) Names() []string {
	if s == nil {
		return nil
	}
	return s.names
}

// Of returns the siblings of a subscription, sorted.
func (s *Set) Of(name string) []string {
	if s == nil {
		return nil
	}
	return s.of[name]
}

// Are reports whether two subscriptions are siblings.
func (s *Set) Are(a, b string) bool {
	_, found := slices.BinarySearch(s.Of(a), b)
	return found
}

// Orders reports whether siblings keep the order of a stored key. That of a foreign message has no publisher.
func Orders(storedKey string) bool { return wire.UnscopedKey(storedKey) != storedKey }

// Row is an unfinished row of a key. It converts to and from storage.KeyHead.
type Row struct {
	Subscriber, Key string
	ID              [16]byte
	Seq             int64
}

// Blocks reports whether a row makes another one of its key wait. A message that an operator has sent again waits only
// for others of that kind, because a message that arrived before it may be retrying for its effect.
func (s *Set) Blocks(first, later Row) bool {
	isExempt := ids.IsResent(later.ID) && !ids.IsResent(first.ID)
	return first.Seq < later.Seq && !isExempt && s.Are(first.Subscriber, later.Subscriber)
}
