package capimport

import (
	"context"
	"errors"
	"slices"
	"time"

	"github.com/capbus/gocap/internal/engine"
	"github.com/capbus/gocap/internal/message/ids"
	"github.com/capbus/gocap/internal/message/lasterror"
	"github.com/capbus/gocap/storage"
)

var errRunning = errors.New("it was imported with another --zone, --subscription or --failed-retry-count, " +
	"and a Go instance may be working on it; stop the Go service and repeat the import")

// correct removes the unfinished rows that a run with other options has made of a message, so that
// this run imports it again.
func (im *importer) correct(ctx context.Context, box storage.Box, m message) error {
	stale, needed := im.compare(box, m)
	if !needed {
		return nil
	}
	running, err := im.To.Instances(ctx, box, m.recs[0].Version)
	if err != nil {
		return err
	}
	if len(running) > 0 {
		im.refuse(box, m.row, errRunning)
		return nil
	}
	// The notes go first, so that the next run completes an interrupted correction.
	notes := []string{m.note}
	for _, id := range stale {
		notes = append(notes, id.String())
	}
	for _, note := range notes {
		delete(im.noted, note)
		if !im.DryRun {
			if err := im.notes.Delete(ctx, note); err != nil {
				return err
			}
		}
	}
	im.Corrected++
	if im.DryRun || len(stale) == 0 {
		return nil
	}
	rows := storage.Filter{Box: box, IDs: stale}
	if _, err := im.To.Control(ctx, storage.GiveUp, rows, engine.DefaultPatience); err != nil {
		return err
	}
	deleted, err := im.deleteRows(ctx, rows)
	if err == nil && len(deleted) < len(stale) {
		return errRunning
	}
	return err
}

// compare returns the open rows of a message that this run would not have made, and reports
// whether there are any, or a subscription lacks its row.
func (im *importer) compare(box storage.Box, m message) (stale []storage.ID, differs bool) {
	open := map[storage.ID]bool{}
	for _, row := range im.open[identify(box, m.recs[0])] {
		if box == storage.Inbox && row.ID != ids.Derived(m.note, row.Subscriber) {
			continue // it has come from the broker, or from another of CAP's rows
		}
		givenUp := lasterror.GivenUp.Is(row.LastError)
		if row.Erased || givenUp && im.noted[m.note] { // by an operator, not by an interrupted correction
			return nil, false
		}
		open[row.ID] = true
		if givenUp || !m.describes(row) {
			stale = append(stale, row.ID)
		}
	}
	missing := func(rec *storage.Record) bool { return !open[rec.ID] && !im.noted[rec.ID.String()] }
	// Release 0.3.0 noted only the message, so a row that it lacks may have been handled and deleted.
	noted := func(rec *storage.Record) bool { return open[rec.ID] && im.noted[rec.ID.String()] }
	return stale, len(stale) > 0 || slices.ContainsFunc(m.recs, noted) && slices.ContainsFunc(m.recs, missing)
}

// describes reports whether a row has the subscription, due time and kind of failure of the message.
func (m message) describes(row *storage.Row) bool {
	switch {
	case !slices.ContainsFunc(m.recs, func(rec *storage.Record) bool { return rec.ID == row.ID }):
		return false
	case m.state == storage.StateDelayed && row.State() == storage.StateDelayed:
		due := m.recs[0].DueAt
		return row.Position.DueAt.Sub(due).Abs() < time.Second || row.DueIn <= 0 && due.Before(time.Now())
	case row.Status == storage.Failed && row.Retries == m.outcome.Attempt && row.LastError == storage.CleanError(m.outcome.Error):
		return row.State() == m.state
	}
	return true
}
