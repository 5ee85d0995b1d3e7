package groupdef

import (
	"context"
	"sync/atomic"
	"time"

	"github.com/capbus/gocap/internal/metadata"
	"github.com/capbus/gocap/storage"
)

// MaxAge is the age up to which a receiver uses a definition without reading it again. So every message that is
// published this long after a change is stored according to that change, whatever state the receivers are in.
const MaxAge = time.Second

// Groups has the definitions of one version, by name.
type Groups map[string]*Group

// Of returns the definition of a group, or an empty one, which is the same in each call.
func (gs Groups) Of(name string) *Group {
	if g := gs[name]; g != nil {
		return g
	}
	return undefined
}

var undefined = &Group{} //nolint:gochecknoglobals // read-only, and the same for every lookup

// Catalog is an instance's copy of the definitions of its version. It is safe for concurrent use.
type Catalog struct {
	store   storage.Metadata
	version string
	reading chan struct{} // allows one read at a time
	latest  atomic.Pointer[snapshot]
}

type snapshot struct {
	begun    time.Time // before the read
	groups   Groups
	decoded  map[string]*Group // by stored value, so that an unchanged definition keeps its address
	removals Removals
}

// NewCatalog returns a Catalog that has not read anything.
func NewCatalog(store storage.Metadata, version string) *Catalog {
	c := &Catalog{store: store, version: version, reading: make(chan struct{}, 1)}
	c.latest.Store(&snapshot{})
	return c
}

// Latest returns the result of the last read.
func (c *Catalog) Latest() Groups { return c.latest.Load().groups }

// Removals returns the marks as of the last read.
func (c *Catalog) Removals() Removals { return c.latest.Load().removals }

// Drops reports whether, as of the last read, an operator has removed the last subscription of a group that took a topic.
func (c *Catalog) Drops(group, topic string) bool {
	s := c.latest.Load()
	return s.removals.Drops(s.groups.Of(group), topic)
}

// HasEnded reports whether, as of the last read, an operator has removed the last handler of a row.
func (c *Catalog) HasEnded(row *storage.Record) bool {
	s := c.latest.Load()
	return s.removals.HasEnded(s.groups.Of(row.Group), row.Subscriber, row.Topic)
}

// Current returns definitions that were stored at most MaxAge before the call.
func (c *Catalog) Current(ctx context.Context) (Groups, error) {
	return c.since(ctx, time.Now().Add(-MaxAge))
}

// IsCurrent reports whether Current would return Latest.
func (c *Catalog) IsCurrent() bool { return time.Since(c.latest.Load().begun) < MaxAge }

// Read returns the stored definitions.
func (c *Catalog) Read(ctx context.Context) (Groups, error) { return c.since(ctx, time.Now()) }

// since returns the result of a read that has begun after a time.
func (c *Catalog) since(ctx context.Context, oldest time.Time) (Groups, error) {
	if s := c.latest.Load(); s.begun.After(oldest) {
		return s.groups, nil
	}
	select {
	case c.reading <- struct{}{}:
		defer func() { <-c.reading }()
	case <-ctx.Done():
		return nil, ctx.Err()
	}
	last := c.latest.Load()
	if last.begun.After(oldest) {
		return last.groups, nil
	}
	next := &snapshot{begun: time.Now(), groups: Groups{}, decoded: map[string]*Group{}, removals: last.removals}
	entries, err := c.store.Entries(ctx, storage.EntryQuery{Kind: Kind, Limit: metadata.MaxEntries})
	if err != nil {
		return nil, err
	}
	mayHaveNewMarks := false
	for _, e := range entries {
		g := last.decoded[string(e.Value)]
		if g == nil {
			if g, err = decode(e); err != nil {
				return nil, err
			}
			mayHaveNewMarks = mayHaveNewMarks || len(g.Former) > 0
		}
		next.decoded[string(e.Value)] = g
		if g.Version == c.version {
			next.groups[g.Name] = g
		}
	}
	if mayHaveNewMarks {
		if next.removals, err = ReadRemovals(ctx, c.store); err != nil {
			return nil, err
		}
	}
	c.latest.Store(next)
	return next.groups, nil
}
