// Package givenid has the rules that all storages share for outbox rows whose id the application has chosen.
package givenid

import (
	"context"

	"github.com/capbus/gocap/internal/message/wire"
	"github.com/capbus/gocap/storage"
)

// Tenant returns the tenant that encoded headers have in the TenantHeader of rec, or "".
func Tenant(rec *storage.Record, encoded []byte) string {
	if rec.TenantHeader == "" {
		return ""
	}
	headers, _ := wire.DecodeHeaders(encoded) // an erased row has none
	return headers[rec.TenantHeader]
}

// Exists returns the error for a record whose id a row with these headers has.
func Exists(rec *storage.Record, stored []byte) error {
	own := Tenant(rec, rec.Headers)
	other := Tenant(rec, stored)
	if own != "" && other != "" && own != other {
		return storage.ErrOtherTenant
	}
	return storage.ErrDuplicate
}

// Needed calls p.Needed, unless that is nil or there are no rows.
func Needed(ctx context.Context, p storage.Purge, expired []storage.SentID) ([]storage.ID, error) {
	if p.Needed == nil || len(expired) == 0 {
		return nil, nil
	}
	return p.Needed(ctx, expired)
}
