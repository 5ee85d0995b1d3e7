package gormstore

import (
	"context"
	"errors"
	"fmt"
	"slices"

	"github.com/capbus/gocap/storage"
	"github.com/capbus/gocap/storage/gormstore/internal/dialect"
	"github.com/capbus/gocap/storage/internal/givenid"
)

var (
	errRowHidden     = errors.New("the transaction does not see the row")
	errUnknownTenant = fmt.Errorf("%w: a message has this id, but the transaction cannot read its tenant, and no other connection is free; "+
		"repeat the transaction, or let its role select the column headers of the outbox", storage.ErrConflict)
)

// explainDuplicate returns storage.ErrOtherTenant instead of the duplicate if only rows of other tenants have the ids.
// It reads in the caller's transaction, because all callers could wait for a second connection. A role or a snapshot
// may hide the rows there. A user who may not read them anywhere gets the duplicate.
func (w *writer) explainDuplicate(ctx context.Context, recs []*storage.Record, duplicate error) error {
	if !slices.ContainsFunc(recs, func(r *storage.Record) bool { return r.TenantHeader != "" }) {
		return duplicate
	}
	err := w.s.compareTenants(ctx, w.exec, recs)
	if errors.Is(err, errRowHidden) || errors.Is(err, dialect.ErrUnreadable) {
		err = w.s.compareTenantsBeside(ctx, recs)
	}
	if err == nil || errors.Is(err, dialect.ErrUnreadable) {
		return duplicate
	}
	return err
}

func (s *Store) compareTenantsBeside(ctx context.Context, recs []*storage.Record) error {
	if s.exhausted() {
		return errUnknownTenant
	}
	bounded, cancel := context.WithTimeout(ctx, explainTimeout)
	defer cancel()
	err := s.compareTenants(bounded, s.own, recs)
	if errors.Is(err, errRowHidden) || err != nil && bounded.Err() != nil && ctx.Err() == nil {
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
func (s *Store) hasTenantsRow(ctx context.Context, db storage.Execer, ids []storage.ID, header, tenant string) (bool, error) {
	for part := range slices.Chunk(ids, dialect.MaxRows) {
		o := s.operatorSQL(storage.Outbox)
		if found, err := s.d.HasPublished(ctx, db, o.Builder, o.OfTenantOrNone(part, header, tenant)); found || err != nil {
			return found, err
		}
	}
	return false, nil
}
