package metadata

import (
	"context"
	"slices"

	"github.com/capbus/gocap/storage"
)

// The write of a success makes an entry expire with its row. A bulk retry brings more successes than the log can
// keep, and so a sweep over all entries does that for the dropped ones.

// sweepState is guarded by AttemptLog.mu.
type sweepState struct {
	wanted bool   // a success was dropped since the last sweep began
	before string // where the sweep continues; empty if none is under way
}

func (s sweepState) pending() bool { return s.wanted || s.before != "" }

// sweep examines the next entries, if a sweep is pending.
func (l *AttemptLog) sweep(ctx context.Context) error {
	l.mu.Lock()
	state := l.sweeping
	if state.before == "" {
		l.sweeping.wanted = false
	}
	l.mu.Unlock()
	if !state.pending() {
		return nil
	}
	ctx, cancel := context.WithTimeout(ctx, flushTimeout)
	defer cancel()
	next, err := l.sweepPage(ctx, state.before)
	l.mu.Lock()
	defer l.mu.Unlock()
	if err != nil {
		l.sweeping.wanted = l.sweeping.wanted || state.wanted
		return err
	}
	l.sweeping.before = next
	return nil
}

// sweepPage deletes the entries without a row, and writes those of succeeded rows again. It returns the name of
// the last entry if more may follow.
func (l *AttemptLog) sweepPage(ctx context.Context, before string) (next string, err error) {
	entries, err := l.store.Entries(ctx, storage.EntryQuery{Kind: Attempts, Before: before, Limit: l.batch})
	if err != nil {
		return "", err
	}
	if len(entries) == l.batch {
		next = entries[len(entries)-1].Name
	}
	var orphans []storage.ID
	for _, e := range entries {
		if id, err := storage.ParseID(e.Name); err == nil {
			orphans = append(orphans, id)
		}
	}
	var succeeded []*rowAttempts
	for _, box := range []storage.Box{storage.Inbox, storage.Outbox} {
		if len(orphans) == 0 {
			break
		}
		found, err := l.store.List(ctx, storage.Filter{Box: box, IDs: orphans}, storage.Page{Limit: len(orphans)})
		if err != nil {
			return "", err
		}
		for _, row := range found.Rows {
			orphans = slices.DeleteFunc(orphans, func(id storage.ID) bool { return id == row.ID })
			if row.State() == storage.StateSucceeded {
				succeeded = append(succeeded, &rowAttempts{box: box, id: row.ID})
			}
		}
	}
	if err := DeleteAttempts(ctx, l.store, orphans...); err != nil {
		return "", err
	}
	return next, l.write(ctx, succeeded)
}
