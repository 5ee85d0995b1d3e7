package capimport

import (
	"context"
	"errors"

	"github.com/capbus/gocap/internal/message/ids"
	"github.com/capbus/gocap/internal/metadata"
	"github.com/capbus/gocap/storage"
)

// If CAP has continued after an import, it has finished messages that we would repeat.

// identity is a message of the outbox by its row, or one of the inbox for all its subscriptions.
type identity struct {
	row                       storage.ID
	version, group, topic, id string
}

func identify(box storage.Box, rec *storage.Record) identity {
	if box == storage.Outbox {
		return identity{row: rec.ID}
	}
	return identity{version: rec.Version, group: rec.Group, topic: rec.Topic, id: rec.MessageID}
}

func (im *importer) readOpen(ctx context.Context, box storage.Box) error {
	im.open = map[identity][]*storage.Row{}
	im.unfinished = map[identity]bool{}
	filter := storage.Filter{Box: box, States: []storage.State{storage.StateScheduled, storage.StateDelayed, storage.StateRetrying, storage.StateFailed}}
	for page := (storage.Page{Limit: storage.MaxPage}); ; {
		found, err := im.To.List(ctx, filter, page)
		if err != nil {
			return err
		}
		for _, row := range found.Rows {
			key := identify(box, row.Record)
			im.open[key] = append(im.open[key], row)
		}
		if page.After = found.Next; page.After == 0 {
			return nil
		}
	}
}

// findVanished only reports: CAP also deletes messages that have failed, and the rows may come from
// another service's tables.
func (im *importer) findVanished() {
	unnoted := map[string]map[storage.ID]*storage.Row{} // inbox rows by subscription
	for key, rows := range im.open {
		for _, row := range rows {
			switch {
			case im.unfinished[key] || row.Final:
			case im.noted[row.ID.String()]:
				im.Vanished = append(im.Vanished, row)
			case row.Subscriber != "":
				if unnoted[row.Subscriber] == nil {
					unnoted[row.Subscriber] = map[storage.ID]*storage.Row{}
				}
				unnoted[row.Subscriber][row.ID] = row
			}
		}
	}
	// Release 0.3.0 noted only the message, from whose note the ids of its inbox rows are derived.
	for subscriber, rows := range unnoted {
		for note := range im.noted {
			if row := rows[ids.Derived(note, subscriber)]; row != nil {
				im.Vanished = append(im.Vanished, row)
			}
		}
	}
}

var errInUse = errors.New("CAP has finished its message, but a Go instance is working on it too")

// withdraw lets the waiting rows of a message succeed, and deletes its failed ones.
func (im *importer) withdraw(ctx context.Context, box storage.Box, m message) (err error) {
	key := identify(box, m.recs[0])
	defer delete(im.open, key)
	for _, row := range im.open[key] {
		done := []storage.ID{row.ID}
		switch {
		case im.DryRun:
		case row.Final:
			done, err = im.deleteRows(ctx, storage.Filter{Box: box, IDs: done})
		default:
			err = im.asMember(ctx, storage.Instance{Box: box, Version: row.Version, Lease: lease}, func(member storage.Member) error {
				taken, err := member.TakeOver(ctx, storage.Query{IDs: done})
				done = done[:len(taken)]
				if err == nil && len(taken) > 0 {
					_, err = member.Settle(ctx, storage.Outcome{ID: row.ID, Kind: storage.Succeed, After: im.Retention})
				}
				return err
			})
		}
		if err != nil {
			return err
		}
		im.Withdrawn += len(done)
		if len(done) == 0 {
			im.refuse(box, m.row, errInUse)
		}
	}
	return nil
}

// deleteRows also deletes their attempts, which no erasure could find afterwards.
func (im *importer) deleteRows(ctx context.Context, rows storage.Filter) ([]storage.ID, error) {
	if err := metadata.DeleteAttempts(ctx, im.To, rows.IDs...); err != nil {
		return nil, err
	}
	return im.To.Change(ctx, storage.Delete, rows)
}
