package schedule

import (
	"cmp"
	"slices"
	"time"
)

const (
	// maxOccurrences bounds the messages of one transaction while a schedule catches up.
	maxOccurrences = 20
	// maxDefinitions is how many definitions a schedule remembers, unless more have an instance.
	maxDefinitions = 16
	// maxCatchUpSpan keeps State.CatchUpEnd within the times that every storage can hold.
	maxCatchUpSpan = 10 * 365 * 24 * time.Hour
)

// Calendar computes the occurrences of a Timing.
type Calendar interface {
	// Next returns the first one after t.
	Next(t time.Time) time.Time
}

// view is what an instance knows when it takes a step. Its times are by the schedule's clock.
type view struct {
	Definition

	calendar Calendar
	parse    func(Timing) (Calendar, error)
	owner    int64
	live     []int64
	now      time.Time
	started  time.Time // when the instance started
	first    bool      // no declaration of the instance has been stored yet
	limit    int       // the most occurrences to publish
	catchUp  int       // see Declaration.CatchUp
	// takeover is the longest time in which an instance notices that another has died.
	takeover time.Duration
	removed  time.Time // see Scheduler.RunningWithout
}

// calendarOf returns the instance's own calendar for a timing that it cannot compute, such as one
// whose time zone it lacks.
func (v view) calendarOf(t Timing) Calendar {
	if c, err := v.parse(t); err == nil {
		return c
	}
	return v.calendar
}

// step declares the instance's definition, and advances the schedule if that is the one that applies.
// It returns the scheduled times to publish, the gaps that it has skipped, and whether the state must be written.
func (s *State) step(v view) (due []time.Time, skipped []Gap, changed bool) {
	wasDown := s.KeepOwners(v.live) == 0 && v.first
	changed = s.declare(v.Definition, v.owner)
	changed = s.recordStart(v) || changed
	applies := s.newestLive() == v.Digest
	if applies && s.Applied != v.Digest {
		skipped = s.apply(v, wasDown)
		changed = true
	}
	if gaps, owed := v.oweGaps(s.Gaps, v.started); owed {
		s.Gaps = gaps
		changed = true
	}
	changed = s.Archive.owe(v.started) || changed
	if !applies {
		return nil, nil, changed
	}
	if s.Next.IsZero() {
		s.Next = v.calendar.Next(s.Since)
		changed = true
	}
	if s.Pause == nil {
		if wasDown {
			skipped = append(skipped, s.skipMissed(v)...)
		}
		due = s.takeDue(v)
	}
	if s.RunNow {
		due = append(due, v.now)
		s.RunNow = false
	}
	s.CatchUpEnd = v.catchUpEnd(s.Next)
	return due, skipped, changed || len(due) > 0
}

// catchUpEnd returns State.CatchUpEnd for the next occurrence.
func (v view) catchUpEnd(next time.Time) (end time.Time) {
	for n := 1; n < v.catchUp && end.Before(v.now.Add(maxCatchUpSpan)); n++ {
		end = v.calendar.Next(latest(next, end))
	}
	return end
}

// skipMissed leaves only the last v.catchUp of the occurrences before the instance's start.
func (s *State) skipMissed(v view) (skipped []Gap) {
	first := s.Next
	if !first.After(s.Since) { // Next is left over from another timing, and is still published
		first = v.calendar.Next(s.Since)
	}
	if first.After(v.started) {
		return nil
	}
	last := lastUntil(v.calendar, first, v.started)
	skipped = s.skip(v, Gap{Timing: v.Timing, From: first, Before: last}, v.catchUp-1)
	// Owed gaps can delay last. A timing that applies meanwhile must not start inside this gap.
	s.Since = last.Add(-time.Nanosecond)
	if s.Next.Equal(first) {
		s.Next = last
	}
	return skipped
}

// takeDue returns the oldest occurrences that are due or owed.
func (s *State) takeDue(v view) (due []time.Time) {
	for len(due) < v.limit {
		switch i := s.dueGap(v.now); {
		case i >= 0 && s.Gaps[i].From.Before(s.Next):
			gap := &s.Gaps[i]
			due = append(due, gap.From)
			if gap.From = v.calendarOf(gap.Timing).Next(gap.From); !gap.From.Before(gap.Before) {
				s.Gaps = slices.Delete(s.Gaps, i, i+1)
			}
		case !s.Next.After(v.now):
			due = append(due, s.Next)
			s.Since = latest(s.Since, s.Next)
			s.Next = v.calendar.Next(s.Since)
		default:
			return due
		}
	}
	return due
}

// declare reports whether the owner is new to the definition.
func (s *State) declare(d Definition, owner int64) bool {
	if s.Find(d.Digest) == nil {
		unused := slices.IndexFunc(s.Definitions, func(old Definition) bool { return len(old.Owners) == 0 && old.Digest != s.Applied })
		if len(s.Definitions) >= maxDefinitions && unused >= 0 {
			s.Definitions = slices.Delete(s.Definitions, unused, unused+1)
		}
		s.Definitions = append(s.Definitions, d)
	}
	stored := s.Find(d.Digest)
	if slices.Contains(stored.Owners, owner) {
		return false
	}
	stored.Owners = append(stored.Owners, owner)
	return true
}

func (s *State) newestLive() (digest string) {
	for _, d := range s.Definitions {
		if len(d.Owners) > 0 {
			digest = d.Digest
		}
	}
	return digest
}

// apply switches to the instance's definition. A different timing has no occurrences in the past, but
// the first of the old timing that is already due is still published, unless it was missed on purpose.
// The others become a gap. It returns the part of that which is skipped.
func (s *State) apply(v view, wasDown bool) (skipped []Gap) {
	old, from := s.Find(s.Applied), s.appliesFrom(v)
	s.Applied = v.Digest
	if old != nil && old.Timing == v.Timing {
		if s.Next.After(from) {
			s.Since = latest(s.Since, from)
		}
		return nil
	}
	if old != nil {
		second := v.calendarOf(old.Timing).Next(latest(s.Since, s.Next))
		gap := Gap{Timing: old.Timing, From: second, Before: from.Add(time.Nanosecond)}
		switch {
		case !wasDown:
			gap.Owed = true
			s.addGap(gap)
		case s.missedOnPurpose(v):
			gap.From = s.Next
			s.Next = time.Time{}
			s.addGap(gap)
		case s.Pause != nil: // Resume drops the gap, and nothing was missed
			s.addGap(gap)
		default:
			skipped = s.skip(v, gap, v.catchUp-1)
		}
	}
	s.Since = latest(s.Since, from)
	if next := v.calendar.Next(s.Since); s.Next.IsZero() || s.Next.After(v.now) || next.Before(s.Next) {
		s.Next = next
	}
	return skipped
}

// missedOnPurpose reports whether the service was running without the schedule when Next was due. It
// counts only for a new timing: a schedule that returns unchanged may belong to one instance that was down.
func (s *State) missedOnPurpose(v view) bool {
	return !v.removed.IsZero() && s.Next.After(latest(s.Since, v.removed)) && s.Next.Before(v.started)
}

// appliesFrom returns the time from which the instance's definition replaces the applied one, unless
// Since is later.
func (s *State) appliesFrom(v view) time.Time {
	// An older definition applied only because this instance had no lease. If it has nothing due, this
	// one continues where it has stopped.
	reconnected := s.index(v.Digest) > s.index(s.Applied) && s.Next.After(v.now)
	if v.first || reconnected {
		return v.started
	}
	return latest(v.started, v.now.Add(-v.takeover)) // when the other instance may have gone
}

// merge returns the state of a schedule that is stored once for each of several versions. An
// instance writes the rows of all versions that it serves, so the last write has the whole state,
// unless it has raced with an instance that serves fewer.
func merge(rows []Row) State {
	state := slices.MaxFunc(rows, func(a, b Row) int { return cmp.Compare(a.Revision, b.Revision) }).State
	for _, row := range rows {
		if cmp.Or(row.Since.Compare(state.Since), cmp.Compare(row.Steps, state.Steps)) > 0 {
			state.Gaps = row.Gaps
			state.Archive = row.Archive
			state.Steps = row.Steps
		}
		if row.Since.After(state.Since) {
			state.Since = row.Since
			state.Next = time.Time{}
			state.Last = row.Last
			state.LastID = row.LastID
		}
		if row.Revision != 0 && row.FirstStart.Before(state.FirstStart) {
			state.FirstStart = row.FirstStart
		}
	}
	return state
}

// lastUntil returns the last occurrence that is not after t. first must be such an occurrence.
func lastUntil(c Calendar, first, t time.Time) time.Time {
	for back := time.Second; back < t.Sub(first); back *= 2 {
		if next := c.Next(t.Add(-back)); !next.After(t) {
			first = next
			break
		}
	}
	for next := c.Next(first); !next.After(t); next = c.Next(first) {
		first = next
	}
	return first
}

func latest(a, b time.Time) time.Time {
	if b.After(a) {
		return b
	}
	return a
}
