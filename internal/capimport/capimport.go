// Package capimport copies the unfinished messages of a .NET CAP service into gocap's tables, and
// marks those that it has handled. It only reads CAP's tables.
package capimport

import (
	"context"
	"errors"
	"fmt"
	"math"
	"time"

	"gorm.io/gorm"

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
	Refused []string // rows that cannot be converted, with the reason
}

const (
	lease = time.Minute
	// noteKind names the notes of imported messages. They outlive the rows, so that a later run does
	// not bring back a message that has been finished and deleted.
	noteKind  = "imported"
	keepNotes = 365 * 24 * time.Hour
)

type importer struct {
	Config
	Result

	notes metadata.Table[string]
	noted map[string]bool
}

// Run imports. It can be repeated.
func Run(ctx context.Context, cfg Config) (Result, error) {
	im := &importer{Config: cfg, Result: Result{Counts: map[Queue]Count{}}, notes: metadata.Open[string](cfg.To, noteKind), noted: map[string]bool{}}
	if err := im.readNotes(ctx); err != nil {
		return im.Result, fmt.Errorf("read the list of imported messages: %w", err)
	}
	// Successes come first, because CAP can have a second, unfinished row of a handled message.
	for _, p := range []pass{{storage.Inbox, true}, {storage.Inbox, false}, {storage.Outbox, false}} {
		if err := im.run(ctx, p); err != nil {
			return im.Result, err
		}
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
				im.Refused = append(im.Refused, fmt.Sprintf("%s row %d: %v", p.box, r.id, err))
				continue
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

func (im *importer) store(ctx context.Context, in storage.Instance, msgs []message) error {
	inserted, err := im.insert(ctx, in, msgs)
	for _, m := range msgs {
		for _, rec := range m.recs {
			if err != nil {
				return err
			}
			queue := Queue{in.Box.String(), in.Version, rec.Group, rec.Subscriber, m.state}
			count := im.Counts[queue]
			if inserted[rec.ID] {
				count.Imported++
			} else {
				count.Skipped++
			}
			im.Counts[queue] = count
			if name := rec.ID.String(); !im.DryRun && m.state != storage.StateSucceeded && !im.noted[name] {
				err = im.notes.Put(ctx, name, name, keepNotes)
			}
		}
	}
	return err
}

// insert returns the rows that are new. A dry run takes all for new that have no note.
func (im *importer) insert(ctx context.Context, in storage.Instance, msgs []message) (inserted map[storage.ID]bool, err error) {
	var recs []*storage.Record
	var outcomes []storage.Outcome
	for _, m := range msgs {
		for _, rec := range m.recs {
			if im.noted[rec.ID.String()] {
				continue
			}
			if recs, m.outcome.ID = append(recs, rec), rec.ID; m.outcome.Kind != 0 {
				outcomes = append(outcomes, m.outcome)
			}
		}
	}
	if !im.DryRun && len(recs) > 0 {
		member, err := im.To.Join(ctx, in)
		if err != nil {
			return nil, err
		}
		recs, err = im.To.Import(ctx, member, recs, outcomes)
		if err := errors.Join(err, member.Leave(ctx)); err != nil {
			return nil, err
		}
	}
	inserted = map[storage.ID]bool{}
	for _, rec := range recs {
		inserted[rec.ID] = true
	}
	return inserted, nil
}
