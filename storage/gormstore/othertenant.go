package gormstore

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"slices"
	"time"

	"github.com/capbus/gocap/internal/message/tenant"
	"github.com/capbus/gocap/storage"
	"github.com/capbus/gocap/storage/gormstore/internal/dialect"
	"github.com/capbus/gocap/storage/internal/givenid"
)

var (
	errRowHidden     = errors.New("the transaction does not see the row")
	errUnknownTenant = fmt.Errorf("%w: a message has this id, but the transaction cannot read its tenant, and no other connection is free; "+
		"repeat the transaction, or let its role select the column headers of the outbox", storage.ErrConflict)
)

// crowdedTimeout replaces explainTimeout on a full pool. It outlasts the engines' statements, which often fill a small one.
const crowdedTimeout = 500 * time.Millisecond

// explainDuplicate returns storage.ErrOtherTenant instead of the duplicate if only rows of other tenants have the ids.
// If the rows cannot be read anywhere, it returns the duplicate.
func (w *writer) explainDuplicate(ctx context.Context, recs []*storage.Record, duplicate error) error {
	if !slices.ContainsFunc(recs, func(r *storage.Record) bool { return r.TenantHeader != "" }) {
		return duplicate
	}
	err := w.compareTenantsAnywhere(ctx, recs)
	if err == nil || errors.Is(err, dialect.ErrUnreadable) {
		return duplicate
	}
	return err
}

// compareTenantsAnywhere prefers the caller's transaction, because all callers could wait for a second connection.
// A role or a snapshot may hide the rows there.
func (w *writer) compareTenantsAnywhere(ctx context.Context, recs []*storage.Record) error {
	// On MySQL, a read would start the transaction's snapshot, so that it misses what is committed until it takes its locks.
	if w.s.caps.LocksGaps && !w.readCommitted && !w.s.exhausted() {
		if err := w.s.compareTenantsBeside(ctx, recs); err == nil || errors.Is(err, storage.ErrOtherTenant) {
			return err
		}
	}
	inTx := w.s.compareTenants(ctx, w.exec, recs)
	if errors.Is(inTx, dialect.ErrUnreadable) && w.fromBegin {
		inTx = w.compareTenantsInOwnRole(ctx, recs)
	}
	if !errors.Is(inTx, errRowHidden) && !errors.Is(inTx, dialect.ErrUnreadable) {
		return inTx
	}
	switch err := w.s.compareTenantsBeside(ctx, recs); {
	case !errors.Is(err, errRowHidden):
		return err
	case errors.Is(inTx, dialect.ErrUnreadable): // the transaction has written the row itself, so a repeat would not help
		return inTx
	}
	return errUnknownTenant
}

// compareTenantsInOwnRole is not for the application's transactions, in which other goroutines may rely on the role.
func (w *writer) compareTenantsInOwnRole(ctx context.Context, recs []*storage.Record) error {
	d, ok := w.s.d.(dialect.RoleSwitcher)
	if !ok {
		return dialect.ErrUnreadable
	}
	undo, err := d.OwnRole(ctx, w.s.hot.on(w.exec))
	if err != nil || undo.Text == "" {
		return cmp.Or(err, dialect.ErrUnreadable)
	}
	result := w.s.compareTenants(ctx, w.exec, recs)
	if _, err := undo.Affected(context.WithoutCancel(ctx), w.exec); err != nil {
		return fmt.Errorf("restore the role: %w", err)
	}
	return result
}

func (s *Store) compareTenantsBeside(ctx context.Context, recs []*storage.Record) error {
	timeout := explainTimeout
	if s.exhausted() {
		timeout = crowdedTimeout
	}
	bounded, cancel := context.WithTimeout(tenant.With(ctx, ""), timeout) // a pool's hook may give a tenant fewer privileges
	defer cancel()
	err := s.compareTenants(bounded, s.own, recs)
	if err != nil && bounded.Err() != nil && ctx.Err() == nil {
		return errUnknownTenant
	}
	return err
}

// compareTenants returns nil if one of the records is a duplicate, and storage.ErrOtherTenant if other rows have their ids.
func (s *Store) compareTenants(ctx context.Context, db storage.Execer, recs []*storage.Record) error {
	type owner struct{ header, tenant string }
	byOwner := map[owner][]storage.ID{}
	for _, r := range recs {
		if r.GivenID {
			of := owner{r.TenantHeader, givenid.Tenant(r, r.Headers)}
			byOwner[of] = append(byOwner[of], r.ID)
		}
	}
	for of, ids := range byOwner {
		if found, err := s.hasTenantsRow(ctx, db, ids, of.header, of.tenant); found || err != nil {
			return err
		}
	}
	found, err := s.hasTenantsRow(ctx, db, dialect.GivenIDs(recs), "", "")
	switch {
	case err != nil:
		return err
	case found:
		return storage.ErrOtherTenant
	}
	return errRowHidden
}

// hasTenantsRow reports whether one of the ids has an outbox row that no other tenant has published.
func (s *Store) hasTenantsRow(ctx context.Context, db storage.Execer, ids []storage.ID, header, name string) (bool, error) {
	for part := range slices.Chunk(ids, dialect.MaxRows) {
		o := s.operatorSQL(storage.Outbox)
		if found, err := s.d.HasPublished(ctx, db, o.Builder, o.OfTenantOrNone(part, header, name)); found || err != nil {
			return found, err
		}
	}
	return false, nil
}
