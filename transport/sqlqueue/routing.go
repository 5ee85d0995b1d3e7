package sqlqueue

import (
	"context"
	"database/sql"
	"errors"
	"fmt"
	"sync"

	"github.com/capbus/gocap/transport"
	"github.com/capbus/gocap/transport/internal/broker"
)

// maxRoutes bounds the topics whose groups are remembered.
const maxRoutes = 10_000

// noLimit overrides MySQL's sql_select_limit, which truncates results without an error.
const noLimit = " LIMIT 1000000000"

// routing caches the bindings of each version, so that transport.Match does all
// matching. Every insert checks the generation, so a stale cache stores nothing.
type routing struct {
	mu       sync.Mutex
	versions map[string]*routes
}

// routes are the bindings of one generation. It is guarded by routing.mu.
type routes struct {
	generation int64
	bindings   []binding
	topics     map[string][]int64 // resolved
}

type binding struct {
	group   int64
	pattern string
}

// routesOf returns the remembered groups of each message, or reads the bindings
// first, if none are remembered or fresh ones are asked for.
func (c *core) routesOf(ctx context.Context, version string, msgs []*transport.Message, fresh bool) ([][]int64, int64, error) {
	if !fresh {
		if groups, generation, ok := c.routing.resolve(version, msgs); ok {
			return groups, generation, nil
		}
	}
	read, err := c.readRoutes(ctx, version)
	if err != nil {
		return nil, 0, err
	}
	c.routing.keep(version, read)
	groups, generation, _ := c.routing.resolve(version, msgs)
	return groups, generation, nil
}

func (r *routing) keep(version string, read *routes) {
	r.mu.Lock()
	defer r.mu.Unlock()
	if r.versions == nil {
		r.versions = map[string]*routes{}
	}
	r.versions[version] = read
}

func (r *routing) resolve(version string, msgs []*transport.Message) ([][]int64, int64, bool) {
	r.mu.Lock()
	defer r.mu.Unlock()
	rs := r.versions[version]
	if rs == nil {
		return nil, 0, false
	}
	groups := make([][]int64, len(msgs))
	for i, m := range msgs {
		groups[i] = rs.resolve(m.Topic)
	}
	return groups, rs.generation, true
}

func (rs *routes) resolve(topic string) []int64 {
	if groups, there := rs.topics[topic]; there {
		return groups
	}
	var groups []int64
	for _, b := range rs.bindings { // in the order of groups
		if n := len(groups); (n == 0 || groups[n-1] != b.group) && transport.Match(b.pattern, topic) {
			groups = append(groups, b.group)
		}
	}
	if len(rs.topics) >= maxRoutes {
		clear(rs.topics)
	}
	rs.topics[topic] = groups
	return groups
}

// readRoutes reads generation and bindings in one statement, so that they belong
// together.
func (c *core) readRoutes(ctx context.Context, version string) (*routes, error) {
	rs := &routes{topics: map[string][]int64{}}
	query, args := c.dialect.bind(`SELECT s.generation, b.group_id, b.pattern FROM `+c.tables.state+` s LEFT JOIN (`+
		c.tables.bindings+` b JOIN `+c.tables.groups+` g ON g.id = b.group_id) ON g.version = ? ORDER BY b.group_id`+noLimit, []any{version})
	return rs, c.each(ctx, func(scan func(...any) error) error {
		var group sql.NullInt64
		var pattern sql.NullString
		err := scan(&rs.generation, &group, &pattern)
		if group.Valid {
			rs.bindings = append(rs.bindings, binding{group.Int64, pattern.String})
		}
		return err
	}, query, args...)
}

// generation is that of the bindings now.
func (c *core) generation(ctx context.Context) (int64, error) {
	n, err := c.column(ctx, `SELECT generation FROM `+c.tables.state)
	if err == nil && len(n) != 1 {
		err = c.failed(fmt.Errorf("%w: %s has %d", errStateRow, c.tables.state, len(n)))
	}
	if err != nil {
		return 0, err
	}
	return n[0], nil
}

// group is a row of groups.
type group struct {
	id      int64
	ordered bool
}

// Declare creates a group and adds its patterns. It gets the messages sent afterwards.
func (t *Transport) Declare(ctx context.Context, src transport.Source) error {
	_, err := t.declare(ctx, src)
	return err
}

func (t *Transport) declare(ctx context.Context, src transport.Source) (group, error) {
	if err := checkSource(src); err != nil {
		return group{}, err
	}
	ctx, cancel := t.untilClosed(ctx)
	defer cancel()
	if err := t.readyWithState(ctx); err != nil {
		return group{}, err
	}
	g, err := t.find(ctx, src)
	if errors.Is(err, errNoSuchGroup) && broker.WasDeclared(src) {
		t.reportDisappeared(ctx, src.Group)
	}
	if errors.Is(err, sql.ErrNoRows) {
		if err = t.change(ctx, func(exec executing) error { return t.dialect.addGroup(exec, t.version, src) }); err == nil {
			g, err = t.find(ctx, src)
		}
	}
	if errors.Is(err, sql.ErrNoRows) {
		err = unavailable(fmt.Errorf("group %q was dropped while it was being declared", src.Group))
	}
	if err == nil {
		t.remember(src)
		t.reportIfRecreated(ctx, src.Group, g.id)
	}
	return g, t.classify(err)
}

var errNoSuchGroup = fmt.Errorf("the group does not exist: %w", sql.ErrNoRows)

// find returns the group if it has all that the source asks for, or ErrNoRows.
func (t *Transport) find(ctx context.Context, src transport.Source) (group, error) {
	var g group
	has := map[string]bool{}
	query, args := t.dialect.bind(`SELECT g.id, g.ordered, b.pattern FROM `+t.tables.groups+` g LEFT JOIN `+t.tables.bindings+` b ON b.group_id = g.id
	WHERE g.version = ? AND g.name = ?`+noLimit, []any{t.version, src.Group})
	err := t.each(ctx, func(scan func(...any) error) error {
		var pattern sql.NullString
		err := scan(&g.id, &g.ordered, &pattern)
		has[pattern.String] = pattern.Valid
		return err
	}, query, args...)
	if err != nil {
		return group{}, err
	}
	if len(has) == 0 {
		return group{}, errNoSuchGroup
	}
	if src.Ordered && !g.ordered {
		return group{}, sql.ErrNoRows
	}
	for _, p := range src.Topics {
		if !has[p] {
			return group{}, sql.ErrNoRows
		}
	}
	return g, nil
}

// Unbind removes patterns from a group; starting a bus only adds them. Queued messages
// stay. The group is the full name ("coupon.v1"); use ForVersion for versions other than
// v1. An unknown pattern is ignored, and an unknown group returns ErrNoGroup.
func (t *Transport) Unbind(ctx context.Context, group string, patterns ...string) error {
	return t.remove(ctx, group, func(exec executing) error {
		for _, p := range patterns {
			err := exec(`DELETE FROM `+t.tables.bindings+`
	WHERE group_id IN (SELECT id FROM `+t.tables.groups+` WHERE version = ? AND name = ?) AND pattern = ?`, t.version, group, p)
			if err != nil {
				return err
			}
		}
		return nil
	})
}

// DropGroup deletes a group, named as for Unbind, or returns ErrNoGroup. Receivers of
// other groups delete its messages gradually. A running consumer recreates the group,
// and reports a loss unless it uses this Transport.
func (t *Transport) DropGroup(ctx context.Context, group string) error {
	t.groupIDs.Delete(groupKey{t.version, group})
	return t.remove(ctx, group, func(exec executing) error {
		return exec(`DELETE FROM `+t.tables.groups+` WHERE version = ? AND name = ?`, t.version, group)
	})
}

// remove changes a group that is there.
func (t *Transport) remove(ctx context.Context, group string, f func(executing) error) error {
	if err := t.ready(ctx); err != nil {
		return err
	}
	query, args := t.dialect.bind(`SELECT id FROM `+t.tables.groups+` WHERE version = ? AND name = ?`, []any{t.version, group})
	ids, err := t.column(ctx, query, args...)
	if err != nil {
		return t.classify(err)
	}
	if len(ids) == 0 {
		return fmt.Errorf("sqlqueue: group %q of version %s: %w; table %s lists the groups", group, t.version, ErrNoGroup, t.tables.groups)
	}
	t.forget(group)
	return t.classify(t.change(ctx, f))
}
