package metadata

import (
	"context"
	"slices"
	"time"

	"github.com/capbus/gocap/internal/diag/ratelog"
	"github.com/capbus/gocap/internal/util/backoff"
	"github.com/capbus/gocap/storage"
)

// A history is written apart from its row, so a crash or a full log can lose the write that would have ended it. The sweep
// compares every history with its row, and so does not depend on how the row has ended.

const (
	// A sweep examines a page of attemptsPage entries at each pageInterval. The next one begins after sweepInterval.
	pageInterval  = 5 * time.Second
	sweepInterval = 30 * time.Minute
	// firstSweep is short enough for a short-lived instance.
	firstSweep = time.Minute

	// sweepCursor is the entry of kind AttemptSweep with the name at which an unfinished sweep continues, in any instance.
	sweepCursor = "cursor"
)

// Sweep deletes the histories of deleted and erased rows until ctx ends.
func (l *AttemptLog) Sweep(ctx context.Context, log *ratelog.Logger) {
	var rounds backoff.Rounds
	for wait := firstSweep; backoff.Sleep(ctx, wait); {
		more, err := l.sweepPage(ctx)
		wait = rounds.Next(err, sweepInterval)
		if err == nil && more {
			wait = pageInterval
		}
		log.StepFailed(ctx, "deleting the attempts of deleted messages", err)
	}
}

func (l *AttemptLog) sweepPage(ctx context.Context) (more bool, _ error) {
	ctx, cancel := context.WithTimeout(ctx, flushTimeout)
	defer cancel()
	cursors := Open[string](l.store, AttemptSweep)
	cursor, err := cursors.List(ctx, "", 1)
	if err != nil {
		return false, err
	}
	q := storage.EntryQuery{Kind: Attempts, Limit: attemptsPage}
	if len(cursor) > 0 {
		q.Before = cursor[0]
	}
	entries, err := l.store.Entries(ctx, q)
	if err == nil {
		err = l.deleteOrphans(ctx, entries)
	}
	switch {
	case err != nil:
		return false, err
	case len(entries) == q.Limit:
		return true, cursors.Put(ctx, sweepCursor, entries[len(entries)-1].Name, keptLongest)
	case len(cursor) > 0:
		return false, cursors.Delete(ctx, sweepCursor)
	}
	return false, nil
}

func (l *AttemptLog) deleteOrphans(ctx context.Context, entries []storage.Entry) error {
	var orphans []storage.ID
	for _, e := range entries {
		if id, err := storage.ParseID(e.Name); err == nil {
			orphans = append(orphans, id)
		}
	}
	for _, box := range []storage.Box{storage.Inbox, storage.Outbox} {
		if len(orphans) == 0 {
			return nil
		}
		found, err := l.store.List(ctx, storage.Filter{Box: box, IDs: orphans}, storage.Page{Limit: len(orphans)})
		if err != nil {
			return err
		}
		for _, row := range found.Rows {
			orphans = slices.DeleteFunc(orphans, func(id storage.ID) bool { return id == row.ID && !row.Erased })
		}
	}
	return DeleteAttempts(ctx, l.store, orphans...)
}
