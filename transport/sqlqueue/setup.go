package sqlqueue

import (
	"context"
	"database/sql"
	"errors"
	"maps"
	"slices"

	"github.com/capbus/gocap/internal/sqltx/pool/conncheck"
	"github.com/capbus/gocap/transport"
)

// ready opens the pool and creates or verifies the tables. Every operation starts
// with it. The result is cached until an error casts doubt on it.
func (c *core) ready(ctx context.Context) error {
	if err := c.open(); err != nil {
		return err
	}
	if c.verified.Load() {
		return nil
	}
	ctx, cancel := context.WithTimeout(ctx, c.cfg.RequestTimeout)
	defer cancel()
	select {
	case c.setupLock <- struct{}{}:
		defer func() { <-c.setupLock }()
	case <-ctx.Done():
		return unavailable(ctx.Err())
	}
	if c.verified.Load() {
		return nil
	}
	err := c.setUp(ctx)
	if c.wasReady && errors.Is(err, errSchema) {
		return unavailable(err) // a restore may be in progress
	}
	if err != nil {
		return c.classify(err)
	}
	c.wasReady = true
	c.verified.Store(true)
	return nil
}

// readyWithState is like ready, but also notices tables that were emptied or dropped
// since they were verified, and gets past connections that an outage has cut.
func (c *core) readyWithState(ctx context.Context) error {
	if err := c.open(); err != nil {
		return err
	}
	return conncheck.Retry(ctx, conncheck.SQL{DB: c.db}, func() error {
		if c.verified.Load() {
			if _, err := c.generation(ctx); err != nil && c.verified.Load() {
				return c.classify(err)
			}
		}
		return c.ready(ctx)
	})
}

// setUp reads the catalog first, so that it needs no DDL rights for existing tables.
func (c *core) setUp(ctx context.Context) error {
	if err := c.dialect.checkServer(ctx); err != nil {
		return err
	}
	if err := c.resolveSchema(ctx); err != nil {
		return err
	}
	found, err := c.readCatalog(ctx)
	if err == nil && c.compare(found) != nil {
		found, err = c.createTables(ctx, found)
	}
	if err != nil {
		return err
	}
	c.dialect.migrate(ctx, found)
	if _, err = c.generation(ctx); errors.Is(err, errStateRow) {
		c.groupsLost = true
		if err = c.again(func() error { return c.dialect.restoreState(ctx) }); err == nil {
			c.cfg.Logger.WarnContext(ctx, "queue state row restored; the tables were emptied or restored without data", "transport", "sqlqueue")
		}
	}
	if err == nil && c.groupsLost {
		err = c.redeclare(ctx)
		c.groupsLost = err != nil
	}
	return err
}

// resolveSchema qualifies the table names with the schema of the connection. Otherwise, a
// search_path or USE that an application leaves on a shared connection would divert messages.
func (c *core) resolveSchema(ctx context.Context) error {
	if c.wasReady || c.cfg.Schema != "" {
		return nil
	}
	var schema sql.NullString
	query, args := c.dialect.schemaQuery()
	err := c.each(ctx, func(scan func(...any) error) error { return scan(&schema) }, query, args...)
	resolved := c.cfg
	resolved.Schema = schema.String
	c.tables = resolved.tables()
	return err
}

// createTables creates a new installation and verifies the result. It does not
// replace a table that an installation has lost: next to an empty deliveries table,
// for example, every message would count as acknowledged.
func (c *core) createTables(ctx context.Context, found catalog) (catalog, error) {
	if len(found) == 0 && c.cfg.SkipSetup {
		return nil, errNoTables
	}
	if !c.cfg.SkipSetup && c.dialect.canCreate(found) {
		c.groupsLost = true
		if err := c.dialect.create(ctx); err != nil {
			return nil, err
		}
	}
	found, err := c.readCatalog(ctx) // another instance may have been creating them
	if err != nil {
		return nil, err
	}
	return found, c.compare(found)
}

// groupKey identifies a group across re-creations of the tables.
type groupKey struct{ version, name string }

// remember records a declaration for redeclare.
func (t *Transport) remember(src transport.Source) {
	t.mu.Lock()
	defer t.mu.Unlock()
	key := groupKey{t.version, src.Group}
	earlier := t.declared[key]
	src.Topics = slices.Concat(earlier.Topics, src.Topics)
	slices.Sort(src.Topics)
	src.Topics = slices.Compact(src.Topics)
	src.Ordered = src.Ordered || earlier.Ordered
	t.declared[key] = src
}

// forget keeps redeclare from undoing an operator's change to a group.
func (t *Transport) forget(group string) {
	t.mu.Lock()
	defer t.mu.Unlock()
	delete(t.declared, groupKey{t.version, group})
}

// redeclare restores all groups of this process in one transaction. If each receiver
// restored its own, a message sent in between would reach only some of them.
func (c *core) redeclare(ctx context.Context) error {
	c.mu.Lock()
	declared := maps.Clone(c.declared)
	c.mu.Unlock()
	if len(declared) == 0 {
		return nil
	}
	return c.change(ctx, func(exec executing) error {
		for key, src := range declared {
			if err := c.dialect.addGroup(exec, key.version, src); err != nil {
				return err
			}
		}
		return nil
	})
}
