package schedule

import (
	"context"
	"crypto/rand"
	"encoding/json"
	"fmt"
	"time"

	"github.com/capbus/gocap/storage"
)

// maxGaps is how many gaps a schedule's row holds before they are archived.
const maxGaps = 16

// Archive links to the newest page of a schedule's older gaps. The zero value is an empty archive.
//
// A killed instance cannot be told from one that is cut off from the database, so any gap may still
// become owed. The pages keep them out of the row that every instance polls. A page never changes,
// so the rows of several versions can share it.
type Archive struct {
	Page string    `json:"page"` // the name of an archived storage.ScheduleRecord
	Last time.Time `json:"last"` // the last occurrence in this page and the earlier ones
	// OwedAfter is zero, or the start of an instance that was running before Last.
	OwedAfter time.Time `json:"owed_after,omitzero"`
}

// page is the content of an archived record. Its JSON form is a stored format.
type page struct {
	Gaps    []Gap   `json:"gaps"`
	Earlier Archive `json:"earlier,omitzero"`
}

func (a *Archive) owed() bool { return !a.OwedAfter.IsZero() }

// owe marks the occurrences after started as owed, and reports whether that is a change.
func (a *Archive) owe(started time.Time) bool {
	if !started.Before(a.Last) || a.owed() && !started.Before(a.OwedAfter) {
		return false
	}
	a.OwedAfter = started
	return true
}

// archive moves the older gaps to a new page if there are too many and none is owed. Otherwise it returns nil.
// The newest stay, because operators see them among the runs.
func (s *State) archive(v view) *page {
	if len(s.Gaps) <= maxGaps || s.owedGap() >= 0 || s.Archive.owed() {
		return nil
	}
	older := len(s.Gaps) - MaxRecent
	p := &page{Gaps: s.Gaps[:older], Earlier: s.Archive}
	s.Gaps = s.Gaps[older:]
	s.Archive.Page = rand.Text()
	for _, gap := range p.Gaps {
		s.Archive.Last = latest(s.Archive.Last, lastUntil(v.calendarOf(gap.Timing), gap.From, gap.Before.Add(-time.Nanosecond)))
	}
	return p
}

// needsPage reports whether the next owed occurrences are in the archive. Pages are restored one at
// a time, so that the row stays small while the schedule catches up.
func (s *State) needsPage(now time.Time) bool {
	return s.Pause == nil && s.Archive.owed() && s.dueGap(now) < 0
}

// restore moves the gaps of the newest page back into the state.
func (s *State) restore(v view, p page) {
	p.Gaps, _ = v.oweGaps(p.Gaps, s.Archive.OwedAfter)
	p.Earlier.owe(s.Archive.OwedAfter)
	s.Gaps = append(p.Gaps, s.Gaps...)
	s.Archive = p.Earlier
}

// readPage returns an empty page if the record has expired or was deleted.
func (t Table) readPage(ctx context.Context, name string) (p page, err error) {
	content, err := t.ArchivedSchedule(ctx, name)
	if err != nil || content == nil {
		return p, err
	}
	if err := json.Unmarshal(content, &p); err != nil {
		return p, fmt.Errorf("the archived schedule record %s is damaged; delete its row: %w", name, err)
	}
	return p, nil
}

func (t Table) writePage(ctx context.Context, tx storage.Tx, name string, p *page, now time.Time) error {
	content, err := json.Marshal(p)
	if err != nil {
		return err
	}
	saved, err := t.SaveSchedule(ctx, tx, storage.ScheduleRecord{Name: name, Archived: true, Revision: 1, Content: content, Expires: now.Add(retention)}, 0)
	if err == nil && !saved {
		return errChanged
	}
	return err
}
