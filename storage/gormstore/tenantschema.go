package gormstore

import (
	"context"
	"errors"
	"fmt"
	"slices"
	"strings"
	"time"

	"github.com/capbus/gocap/internal/util/backoff"
	"github.com/capbus/gocap/storage"
	"github.com/capbus/gocap/storage/gormstore/internal/dialect"
)

var _ storage.TenantMigrator = (*Store)(nil)

// tenantSchema is a reading of the catalog. It expires, because another process can add the column and
// the index, and a restore can remove them.
type tenantSchema struct {
	dialect.TenantSchema

	expires time.Time
}

func (t *tenantSchema) fresh() bool { return t != nil && time.Now().Before(t.expires) }

func (s *Store) inspectTenants(ctx context.Context, db dialect.Querier) (has dialect.TenantSchema, err error) {
	before := s.tenants.Load()
	got, err := s.actualSchema(ctx, db, []string{"received"})
	if err != nil {
		return has, err
	}
	inbox, life := got.table("received"), time.Second
	_, has.Column = inbox.columns[dialect.TenantColumn]
	if has.Index = has.Column && slices.Contains(inbox.indexes, strings.ToLower(s.d.TenantDDL().IndexName)); has.Index {
		life = 5 * time.Second
	}
	now := &tenantSchema{has, time.Now().Add(life)}
	if has.Index {
		s.tenants.Store(now)
	} else {
		s.tenants.CompareAndSwap(before, now) // a migration may have finished meanwhile
	}
	return has, nil
}

// TenantSchema returns the SQL of MigrateTenants, for use with other migration tools. It must not run in a
// transaction.
func (s *Store) TenantSchema() (string, error) {
	if s.err != nil {
		return "", s.err
	}
	ddl := s.plain.TenantDDL()
	return ddl.Column + ";\n" + ddl.Index + ";\n", nil
}

// MigrateTenants implements storage.TenantMigrator. It adds a column to the inbox without rewriting the
// table, and builds an index on one connection of the pool. Writers do not wait for the build; see
// docs/schema.md for the exceptions on SQLite.
// If both exist, it needs no privilege.
func (s *Store) MigrateTenants(ctx context.Context) error {
	if s.err != nil {
		return s.err
	}
	if err := promptly(ctx, func() error { return s.migrateTenants(ctx) }); err != nil {
		return fmt.Errorf("gormstore: add the index by tenant (`gocap migrate tenants --sql` prints the statements): %w", err)
	}
	return nil
}

func (s *Store) migrateTenants(ctx context.Context) error {
	if err := s.ready(ctx); err != nil {
		return err
	}
	forPeer := backoff.Backoff{Min: 20 * time.Millisecond, Max: 5 * time.Second}
	forTable := backoff.Backoff{Min: 2 * time.Second, Max: time.Minute} // each attempt makes the table's users queue
	for added := false; ; {
		has, err := s.inspectTenants(ctx, s.reader)
		switch {
		case has.Index:
			return nil
		case err == nil && added:
			return errors.New("the catalog does not list the new index")
		case err == nil:
			err = s.d.AddTenants(ctx, s.database(), s.inspectTenants)
		}
		switch {
		case err == nil:
			added = true
		case errors.Is(err, dialect.ErrMigrating), errors.Is(err, dialect.ErrTableInUse):
			forPeer.Sleep(ctx)
		case s.d.IsTransient(err):
			forTable.Sleep(ctx)
		default:
			return err
		}
		if ctx.Err() != nil {
			return errors.Join(ctx.Err(), err)
		}
	}
}
