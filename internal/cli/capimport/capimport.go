// Package capimport copies the unfinished messages of a .NET CAP service into gocap's tables, and
// marks those that it has handled. It only reads CAP's tables.
package capimport

import (
	"context"
	"errors"
	"fmt"
	"math"
	"slices"
	"time"

	"gorm.io/gorm"

	"github.com/capbus/gocap/internal/bridge/builtin"
	"github.com/capbus/gocap/internal/message/wire"
	"github.com/capbus/gocap/internal/metadata"
	"github.com/capbus/gocap/storage"
	"github.com/capbus/gocap/storage/gormstore"
)

// Config describes the CAP service and its successor.
type Config struct {
	From             *gorm.DB // PostgreSQL or MySQL
	Schema           string   // on MySQL, the prefix of the table names
	Zone             *time.Location
	FailedRetryCount int // CAP's

	To            *gormstore.Store
	TopicPrefix   string
	Subscriptions []Subscription // those that are not named after a plain topic
	Retention     time.Duration  // of the marks of handled messages
	DryRun        bool
}

// Subscription is one of the Go service. Name may be empty.
type Subscription struct{ Group, Topic, Name string }

// Queue is where imported rows go.
type Queue struct {
	Box        string        `json:"box"`
	Version    string        `json:"version"`
	Group      string        `json:"group,omitempty"`
	Subscriber string        `json:"subscriber,omitempty"`
	State      storage.State `json:"state"`
}

// Count is the number of rows that were imported, and of those that were known.
type Count struct {
	Imported int `json:"imported"`
	Skipped  int `json:"skipped"`
}

// Result is what Run has done, also if it has failed.
type Result struct {
	Counts  map[Queue]Count
	Refused []string // rows that cannot be imported, with the reason
	// Withdrawn counts our rows that had not succeeded, of messages that CAP has finished.
	Withdrawn int
	// Corrected counts the messages that an earlier import had imported with other options.
	Corrected int
	// Vanished lists our unfinished rows whose messages are no longer in CAP's tables.
	Vanished []*storage.Row
	// FirstDue is the delayed message with the earliest due time, or nil.
	FirstDue *storage.Record
}

const (
	lease = time.Minute
	// noteKind names the notes of imported messages and of their rows. They outlive the rows, so that a later run does
	// not bring back a message that has been finished and deleted.
	noteKind  = "imported"
	keepNotes = 365 * 24 * time.Hour
)

type importer struct {
	Config
	Result

	notes      metadata.Table[string]
	noted      map[string]bool
	open       map[identity][]*storage.Row // our rows that had not succeeded before this run
	unfinished map[identity]bool           // in CAP's table
}

// Run imports. It can be repeated.
func Run(ctx context.Context, cfg Config) (Result, error) {
	im := &importer{Config: cfg, Counts: map[Queue]Count{}, notes: metadata.Open[string](cfg.To, noteKind), noted: map[string]bool{}}
	if err := im.readNotes(ctx); err != nil {
		return im.Result, fmt.Errorf("read the list of imported messages: %w", err)
	}
	if err := cfg.checkGroups(ctx); err != nil {
		return im.Result, err
	}
	for _, box := range []storage.Box{storage.Inbox, storage.Outbox} {
		err := im.readOpen(ctx, box)
		// Successes come first, because CAP can have a second, unfinished row of a handled message.
		if err == nil && (box == storage.Inbox || len(im.open) > 0) {
			err = im.run(ctx, pass{box, true})
		}
		if err == nil {
			err = im.run(ctx, pass{box, false})
		}
		if err != nil {
			return im.Result, err
		}
		im.findVanished()
	}
	return im.Result, nil
}

func (im *importer) readNotes(ctx context.Context) error {
	for before := ""; ; {
		page, err := im.notes.List(ctx, before, storage.MaxPage)
		if err != nil || len(page) == 0 {
			return err
		}
		for _, before = range page {
			im.noted[before] = true
		}
	}
}

func (im *importer) run(ctx context.Context, p pass) error {
	for after := int64(math.MinInt64); ; {
		page, err := p.read(ctx, im.From, im.Schema, after)
		if err != nil || len(page) == 0 {
			return err
		}
		byVersion := map[string][]message{}
		for _, r := range page {
			after = r.id
			m, err := im.convert(p.box, r)
			if err != nil {
				if p != (pass{storage.Outbox, true}) {
					im.refuse(p.box, r.id, err)
				}
				continue
			}
			if p.succeeded {
				if err := im.withdraw(ctx, p.box, m); err != nil {
					return fmt.Errorf("withdraw a message that CAP has finished: %w", err)
				}
				if p.box == storage.Outbox {
					continue
				}
			} else if err := im.prepare(ctx, p.box, m); err != nil {
				return err
			}
			byVersion[m.recs[0].Version] = append(byVersion[m.recs[0].Version], m)
		}
		for version, msgs := range byVersion {
			if err := im.store(ctx, storage.Instance{Box: p.box, Version: version, Lease: lease}, msgs); err != nil {
				return err
			}
		}
	}
}

// prepare takes note of a message that CAP has not finished, and corrects an earlier import of it.
func (im *importer) prepare(ctx context.Context, box storage.Box, m message) error {
	rec := m.recs[0]
	im.unfinished[identify(box, rec)] = true
	if m.state == storage.StateDelayed && (im.FirstDue == nil || rec.DueAt.Before(im.FirstDue.DueAt)) {
		im.FirstDue = rec
	}
	if err := im.correct(ctx, box, m); err != nil {
		return fmt.Errorf("correct %s row %d: %w", box, m.row, err)
	}
	return nil
}

// store refuses only those messages of a batch that the storage cannot take.
func (im *importer) store(ctx context.Context, in storage.Instance, msgs []message) error {
	inserted, err := im.insert(ctx, in, msgs)
	switch half := len(msgs) / 2; {
	case errors.Is(err, storage.ErrUnstorable) && half > 0:
		if err := im.store(ctx, in, msgs[:half]); err != nil {
			return err
		}
		return im.store(ctx, in, msgs[half:])
	case errors.Is(err, storage.ErrUnstorable):
		im.refuse(in.Box, msgs[0].row, err)
		return nil
	case err != nil:
		return err
	}
	for _, m := range msgs {
		for _, rec := range m.recs {
			queue := Queue{in.Box.String(), in.Version, rec.Group, rec.Subscriber, m.state}
			count := im.Counts[queue]
			if inserted[rec.ID] {
				count.Imported++
			} else {
				count.Skipped++
			}
			im.Counts[queue] = count
		}
		if !im.DryRun && m.state != storage.StateSucceeded && !im.noted[m.note] {
			if err := im.writeNotes(ctx, m); err != nil {
				return err
			}
		}
	}
	return nil
}

// writeNotes writes the message's own note last, because a later run skips a message that has it.
func (im *importer) writeNotes(ctx context.Context, m message) error {
	for _, rec := range m.recs {
		if note := rec.ID.String(); note != m.note {
			if err := im.notes.Put(ctx, note, note, keepNotes); err != nil {
				return err
			}
		}
	}
	return im.notes.Put(ctx, m.note, m.note, keepNotes)
}

func (im *importer) refuse(box storage.Box, row int64, why error) {
	im.Refused = append(im.Refused, fmt.Sprintf("%s row %d: %v", box, row, why))
}

// insert returns the rows that are new. A dry run takes all for new that have no note.
func (im *importer) insert(ctx context.Context, in storage.Instance, msgs []message) (inserted map[storage.ID]bool, err error) {
	var recs []*storage.Record
	var outcomes []storage.Outcome
	for _, m := range msgs {
		for _, rec := range m.recs {
			if (im.noted[m.note] || im.noted[rec.ID.String()]) && m.state != storage.StateSucceeded {
				continue
			}
			recs = append(recs, rec)
			m.outcome.ID = rec.ID
			if m.outcome.Kind != 0 {
				outcomes = append(outcomes, m.outcome)
			}
		}
	}
	if !im.DryRun && len(recs) > 0 {
		if err := im.announceMarks(ctx, msgs); err != nil {
			return nil, err
		}
		err = im.asMember(ctx, in, func(member storage.Member) (err error) {
			recs, err = builtin.Of(im.To).Import(ctx, member, recs, outcomes)
			return err
		})
	}
	inserted = map[storage.ID]bool{}
	for _, rec := range recs {
		inserted[rec.ID] = true
	}
	return inserted, err
}

// announceMarks makes consumers look for imported marks until a day after these have expired.
func (im *importer) announceMarks(ctx context.Context, msgs []message) error {
	if !slices.ContainsFunc(msgs, func(m message) bool { return m.state == storage.StateSucceeded }) {
		return nil
	}
	name := im.Retention.String() // a later import with a shorter retention must not replace the entry
	return metadata.Open[string](im.To, wire.ImportedMarks).Put(ctx, name, name, im.Retention+24*time.Hour)
}

func (im *importer) asMember(ctx context.Context, in storage.Instance, f func(storage.Member) error) error {
	member, err := im.To.Join(ctx, in)
	if err != nil {
		return err
	}
	return errors.Join(f(member), member.Leave(ctx))
}
