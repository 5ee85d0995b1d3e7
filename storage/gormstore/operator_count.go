package gormstore

import (
	"cmp"
	"context"
	"database/sql"
	"fmt"
	"slices"

	"github.com/capbus/gocap/storage"
	"github.com/capbus/gocap/storage/gormstore/internal/dialect"
	"github.com/capbus/gocap/storage/internal/control"
)

// counter sums up what is counted along the indexes.
type counter struct {
	version string
	states  map[storage.State]*storage.StateCount
	lines   control.Lines
	held    map[string]int

	// unfinished has the rows of the indexes that have all unfinished ones. Unless one of those
	// scans was cut, it has every retrying row, however many have failed permanently.
	unfinished []countedGroup
	cut        bool
	keysCut    bool // the scan that has the held rows

	outOfTime    func() bool
	bySubscriber bool // the lines have it as their Topic
}

// Count implements storage.Operator with up to six index scans of at most q.Most+1 rows
// each. Under q.TimeLimit, it repeats some of them with a growing limit.
func (s *Store) Count(ctx context.Context, q storage.CountQuery) (storage.Counts, error) {
	return s.countLines(ctx, q, false)
}

func (s *Store) countLines(ctx context.Context, q storage.CountQuery, bySubscriber bool) (storage.Counts, error) {
	if err := cmp.Or(s.err, q.Validate()); err != nil {
		return storage.Counts{}, err
	}
	var c counter
	outOfTime := timeLimit(q.TimeLimit)
	err := s.retryTransient(ctx, func() error {
		in, err := s.d.Ranges(ctx, s.reader, q.Box, q.Version)
		if err != nil {
			return err
		}
		c = counter{version: q.Version, states: map[storage.State]*storage.StateCount{}, lines: control.Lines{}, held: map[string]int{}, outOfTime: outOfTime, bySubscriber: bySubscriber}
		for st := storage.StateScheduled; st <= storage.StateSucceeded; st++ {
			c.states[st] = &storage.StateCount{State: st}
		}
		for _, scan := range []struct {
			ix     dialect.Index
			states []storage.State
		}{
			{dialect.ByDue, []storage.State{storage.StateScheduled}},
			{dialect.ByKey, []storage.State{storage.StateScheduled}},
			{dialect.ByFailed, []storage.State{storage.StateRetrying, storage.StateFailed}},
			{dialect.ByDelayed, []storage.State{storage.StateDelayed}},
			{dialect.ByExpiry, []storage.State{storage.StateSucceeded}},
		} {
			if scan.ix == dialect.ByExpiry && q.SkipSucceeded {
				c.states[storage.StateSucceeded].More = true
				continue
			}
			if err := c.along(ctx, s, q, scan.ix, in, scan.states); err != nil {
				return err
			}
		}
		return nil
	})
	if err != nil {
		return storage.Counts{}, fmt.Errorf("gormstore: count %s: %w", q.Box, err)
	}
	return c.counts(), nil
}

// along takes the rows of the given states from what an index has.
func (c *counter) along(
	ctx context.Context, s *Store, q storage.CountQuery, ix dialect.Index, in dialect.Ranges, states []storage.State,
) error {
	scattered, most := states[0] != storage.StateScheduled, q.Most
	if q.MostOthers > 0 && scattered {
		q.Most = min(q.Most, q.MostOthers)
	}
	step := q.Most
	if q.TimeLimit > 0 && scattered {
		step = firstWindow // a small table gets exact counts, however slow the database is
	}
	var groups []countedGroup
	limit, more := 0, true
	for more && limit < q.Most && (limit == 0 || !c.outOfTime()) { // each step finds the earlier rows cached
		limit = min(limit+step, q.Most)
		step = scatteredStep
		var err error
		if groups, more, err = s.countFirst(ctx, q.Box, ix, in, limit, c.bySubscriber); err != nil {
			return err
		}
	}
	isSkipped := func(g countedGroup) bool { return q.SkipWithdrawn && g.withdrawn }
	hidden := more && slices.ContainsFunc(groups, isSkipped)
	groups = slices.DeleteFunc(groups, func(g countedGroup) bool {
		return ix == dialect.ByKey && !g.keyed || c.version != "" && g.version != c.version || isSkipped(g)
	})
	if !scattered {
		c.unfinished = append(c.unfinished, groups...)
		c.cut = c.cut || more
		c.keysCut = ix == dialect.ByKey && more
	}
	for _, st := range states {
		switch {
		case more && !c.cut && (st == storage.StateRetrying || st == storage.StateDelayed):
			c.add(st, c.unfinished, most, false)
		case hidden && st == storage.StateFailed:
			if err := c.behindWithdrawn(ctx, s, q, in, groups); err != nil {
				return err
			}
		default:
			c.add(st, groups, limit, more)
		}
	}
	return nil
}

// add counts the groups of a state, up to limit.
func (c *counter) add(st storage.State, groups []countedGroup, limit int, more bool) {
	n := c.states[st]
	for _, g := range groups {
		if g.line.State != st {
			continue
		}
		n.Rows += g.line.Rows
		if st != storage.StateSucceeded {
			c.lines.Add(g.line)
		}
		if g.held {
			c.held[g.line.Group] += g.line.Rows
		}
	}
	n.More = n.More || more || n.Rows > limit
	n.Rows = min(n.Rows, limit)
}

// countedGroup is a number of rows that are alike.
type countedGroup struct {
	version string
	line    storage.LineCount
	keyed   bool
	held    bool

	withdrawn bool // see storage.Record.Withdrawn
	expiring  bool // terminal, and not kept forever
}

// countFirst groups up to limit+1 rows of an index, and reports whether it has more than limit.
func (s *Store) countFirst(ctx context.Context, b storage.Box, ix dialect.Index, in dialect.Ranges, limit int, bySubscriber bool) (groups []countedGroup, more bool, err error) {
	examined := 0
	err = s.operatorSQL(b).Count(ix, in, limit+1, bySubscriber).Each(ctx, s.reader, func(rows *sql.Rows) error {
		var g countedGroup
		var rec storage.Record
		var notDue int
		var nextDueIn int64
		err := rows.Scan(&g.version, &g.line.Group, &g.line.Topic, &rec.Status, &rec.Final, &g.keyed, &g.held, &g.withdrawn, &g.expiring, &g.line.Rows, &notDue, &nextDueIn)
		if bySubscriber {
			g.line.NotDue = notDue
			g.line.NextDueIn = dialect.Micros(nextDueIn)
		}
		g.line.State = rec.State()
		if g.held {
			g.line.State = storage.StateFailed
		}
		groups = append(groups, g)
		examined += g.line.Rows
		return err
	})
	return groups, examined > limit, err
}

func (c *counter) counts() storage.Counts {
	out := storage.Counts{Held: c.held, Lines: c.lines.Sorted()}
	for st := storage.StateScheduled; st <= storage.StateSucceeded; st++ {
		out.States = append(out.States, *c.states[st])
	}
	return out
}
