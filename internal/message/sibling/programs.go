package sibling

import (
	"maps"
	"slices"
)

// Programs has the siblings of one group in each program that runs it. The zero value has none.
type Programs struct {
	topics []map[string]string
	sets   []*Set
}

// Add takes the argument of NewSet for one instance.
func (p *Programs) Add(topics map[string]string) {
	isKnown := slices.ContainsFunc(p.topics, func(other map[string]string) bool { return maps.Equal(other, topics) })
	if isKnown {
		return
	}
	if set := NewSet(topics); set != nil {
		p.topics = append(p.topics, topics)
		p.sets = append(p.sets, set)
	}
}

// Any reports whether some program has siblings.
func (p *Programs) Any() bool { return len(p.sets) > 0 }

// Of returns the siblings that a subscription has in any program, sorted.
func (p *Programs) Of(name string) (names []string) {
	for _, s := range p.sets {
		names = append(names, s.Of(name)...)
	}
	slices.Sort(names)
	return slices.Compact(names)
}

// Are reports whether two subscriptions are siblings in any program.
func (p *Programs) Are(a, b string) bool {
	return slices.ContainsFunc(p.sets, func(s *Set) bool { return s.Are(a, b) })
}

// Blocks reports whether a row makes another one of its key wait in any program.
func (p *Programs) Blocks(first, later Row) bool {
	return Orders(later.Key) && slices.ContainsFunc(p.sets, func(s *Set) bool { return s.Blocks(first, later) })
}
