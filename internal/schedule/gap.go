package schedule

import (
	"slices"
	"time"
)

// maxCounted bounds the time for counting a gap, even after the clock has jumped by years.
const maxCounted = 1_000_000

// Gap holds the occurrences that were skipped after a downtime. After a database outage, a new
// instance can be first and find no other with a lease. The occurrences are owed as soon as an
// instance turns out to have been running all along.
type Gap struct {
	Timing // that applied at the time

	From   time.Time `json:"from"`   // the first occurrence
	Before time.Time `json:"before"` // the end, which is not part of the gap
	Owed   bool      `json:"owed,omitempty"`
	// Count is the number of occurrences that were skipped, or 0 if that is unknown.
	Count int `json:"count,omitempty"`
}

// addGap ignores an empty gap.
func (s *State) addGap(g Gap) {
	if g.From.Before(g.Before) {
		s.Gaps = append(s.Gaps, g)
	}
}

// skip adds a gap of which only the last keep occurrences are owed. It returns the part before those, unless that is empty.
func (s *State) skip(v view, g Gap, keep int) []Gap {
	owed := Gap{Timing: g.Timing, From: g.Before, Before: g.Before, Owed: true}
	calendar := v.calendarOf(g.Timing)
	for ; keep > 0 && g.From.Before(owed.From); keep-- {
		owed.From = lastUntil(calendar, g.From, owed.From.Add(-time.Nanosecond))
	}
	g = v.cutGap(g, owed.From)
	s.addGap(g)
	s.addGap(owed)
	if !g.From.Before(g.Before) {
		return nil
	}
	return []Gap{g}
}

// cutGap returns the part of a skipped gap before a time, with its count.
func (v view) cutGap(g Gap, before time.Time) Gap {
	part := Gap{Timing: g.Timing, From: g.From, Before: before}
	calendar := v.calendarOf(g.Timing)
	for at := g.From; at.Before(before); at = calendar.Next(at) {
		part.Count++
		if part.Count > maxCounted {
			part.Count = 0
			break
		}
	}
	return part
}

// Skipped returns the gaps that are not owed and belong to the time of Runs, oldest first.
func (s *State) Skipped() []Gap {
	runs := s.Runs()
	return slices.DeleteFunc(slices.Clone(s.Gaps), func(g Gap) bool {
		return g.Owed || len(runs) == MaxRecent && g.Before.Before(runs[0].At)
	})
}

// recordStart updates FirstStart, and reports whether it has changed. If an instance was cut off before
// it could store a new schedule, the occurrences until the start of the one that did are owed.
func (s *State) recordStart(v view) bool {
	if !v.first || s.Applied != "" && !v.started.Before(s.FirstStart) {
		return false
	}
	s.addGap(Gap{Timing: v.Timing, From: v.calendar.Next(v.started), Before: s.FirstStart.Add(time.Nanosecond), Owed: true})
	s.FirstStart = v.started
	return true
}

// owedGap returns the index of the first gap that is owed, or -1.
func (s *State) owedGap() int { return slices.IndexFunc(s.Gaps, func(g Gap) bool { return g.Owed }) }

// dueGap returns the index of the first gap that is owed and has begun, or -1. A gap lies in the future if the clock was set
// back.
func (s *State) dueGap(now time.Time) int {
	return slices.IndexFunc(s.Gaps, func(g Gap) bool { return g.Owed && !g.From.After(now) })
}

// NextRun returns the time of the earliest occurrence that is to be published. It is zero if Next is.
func (s *State) NextRun() time.Time {
	next := s.Next
	for _, g := range s.Gaps {
		if g.Owed && g.From.Before(next) {
			next = g.From
		}
	}
	return next
}

// oweGaps marks the occurrences after started as owed. It splits a gap that began before that time.
func (v view) oweGaps(gaps []Gap, started time.Time) (result []Gap, changed bool) {
	for _, gap := range gaps {
		switch {
		case gap.Owed || !started.Before(gap.Before):
		case started.Before(gap.From):
			gap.Owed = true
			changed = true
		default:
			if first := v.calendarOf(gap.Timing).Next(started); first.Before(gap.Before) {
				result = append(result, v.cutGap(gap, first))
				gap.From = first
				gap.Owed = true
				changed = true
			}
		}
		result = append(result, gap)
	}
	return result, changed
}
