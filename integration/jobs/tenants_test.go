package jobs

import (
	"context"
	"errors"
	"fmt"
	"strings"
	"testing"

	"gorm.io/gorm"

	"github.com/capbus/gocap/cap"
	"github.com/capbus/gocap/integration/internal/harness"
	"github.com/capbus/gocap/storage"
)

func withTenants(o *cap.Options) { o.TenantHeader = "tenant" }

func publishReceipt(ctx context.Context, api *cap.Bus, tx cap.Tx, tenant string) error {
	return api.Publish(cap.ContextWithTenant(ctx, tenant), tx, "receipt.due", tenant, cap.WithID(cap.IDFor("receipt.due", "7")))
}

// wantTenantsToldApart expects that acme has published the receipt.
func wantTenantsToldApart(t *testing.T, api *cap.Bus, tx cap.Tx) error {
	t.Helper()
	if err := publishReceipt(t.Context(), api, tx, "acme"); !errors.Is(err, cap.ErrDuplicate) {
		t.Errorf("the same tenant got %v", err)
	}
	if err := publishReceipt(t.Context(), api, tx, "initech"); !errors.Is(err, storage.ErrOtherTenant) || errors.Is(err, cap.ErrDuplicate) {
		t.Errorf("another tenant got %v", err)
	}
	return api.Publish(t.Context(), tx, "other", "the transaction is usable")
}

func TestTenantsAreToldApartOnAFullPool(t *testing.T) {
	t.Parallel()
	harness.EachKind(t, func(t *testing.T, kind string) {
		t.Helper()
		store := harness.OpenStore(t, kind, harness.NewDSN(t, kind), 4)
		api := newAPI(t, store, withTenants)
		harness.Must(t, publishReceipt(t.Context(), api, cap.NoTx, "acme"))
		pool, err := store.DB().DB()
		harness.Must(t, err)
		pool.SetMaxOpenConns(1)
		harness.Must(t, store.DB().Transaction(func(tx *gorm.DB) error { return wantTenantsToldApart(t, api, tx) }))
	})
}

func TestTenantsAreToldApartAfterTheSnapshot(t *testing.T) {
	t.Parallel()
	store := harness.NewStore(t, "mariadb")
	api := newAPI(t, store, withTenants)
	harness.Must(t, store.DB().Transaction(func(tx *gorm.DB) error {
		harness.Int(t, tx, "SELECT count(*) FROM cap_published")
		harness.Must(t, publishReceipt(t.Context(), api, cap.NoTx, "acme"))
		return wantTenantsToldApart(t, api, tx)
	}))
}

func TestTenantsAreToldApartInARoleThatOnlyPublishes(t *testing.T) {
	t.Parallel()
	store := harness.NewStore(t, "postgres")
	api := newAPI(t, store, withTenants)
	harness.Must(t, publishReceipt(t.Context(), api, cap.NoTx, "acme"))
	role := newPublishingRole(t, store.DB())
	harness.Must(t, store.DB().Transaction(func(tx *gorm.DB) error {
		harness.Must(t, tx.Exec("SET LOCAL ROLE "+role).Error)
		harness.Must(t, wantTenantsToldApart(t, api, tx))

		pool, err := store.DB().DB()
		harness.Must(t, err)
		pool.SetMaxOpenConns(1)
		if err := publishReceipt(t.Context(), api, tx, "initech"); !errors.Is(err, storage.ErrConflict) || !strings.Contains(err.Error(), "column headers") {
			t.Errorf("without a second connection, another tenant got %v", err)
		}
		return nil
	}))
}

func TestDuplicateWithinATransactionOfARoleThatOnlyPublishes(t *testing.T) {
	t.Parallel()
	store := harness.NewStore(t, "postgres")
	api := newAPI(t, store, withTenants)
	role := newPublishingRole(t, store.DB())
	harness.Must(t, store.DB().Transaction(func(tx *gorm.DB) error {
		harness.Must(t, tx.Exec("SET LOCAL ROLE "+role).Error)
		harness.Must(t, publishReceipt(t.Context(), api, tx, "acme"))
		if err := publishReceipt(t.Context(), api, tx, "acme"); !errors.Is(err, cap.ErrDuplicate) {
			t.Errorf("the second call got %v", err)
		}
		return nil
	}))
}

// A transaction that locks a row and then reads must see what was committed before it got the lock.
func TestDuplicateDoesNotStartTheSnapshot(t *testing.T) {
	t.Parallel()
	store := harness.NewStore(t, "mariadb")
	api := newAPI(t, store, withTenants)
	harness.Must(t, store.DB().Exec("CREATE TABLE payments (cents int)").Error)
	harness.Must(t, publishReceipt(t.Context(), api, cap.NoTx, "acme"))
	harness.Must(t, store.DB().Transaction(func(tx *gorm.DB) error {
		harness.Must(t, wantTenantsToldApart(t, api, tx))
		harness.Must(t, store.DB().Exec("INSERT INTO payments VALUES (500)").Error)
		if harness.Int(t, tx, "SELECT count(*) FROM payments") != 1 {
			t.Error("the transaction's first read has missed a commit")
		}
		return nil
	}))
}

// newPublishingRole creates a role with the grants of docs/tenants.md.
func newPublishingRole(t *testing.T, db *gorm.DB) string {
	t.Helper()
	role := harness.Strings(t, db, "SELECT quote_ident(current_database())")[0]
	harness.Must(t, db.Exec(fmt.Sprintf("CREATE ROLE %[1]s; GRANT INSERT, SELECT (id, seq) ON cap_published TO %[1]s", role)).Error)
	t.Cleanup(func() {
		harness.Must(t, db.Exec(fmt.Sprintf("DROP OWNED BY %[1]s; DROP ROLE %[1]s", role)).Error)
	})
	return role
}

func TestTenantsAreToldApartInAnInTxWithARole(t *testing.T) {
	t.Parallel()
	store := harness.NewStore(t, "postgres")
	api := newAPI(t, store, withTenants)
	role := newPublishingRole(t, store.DB())
	harness.Must(t, api.InTx(t.Context(), func(ctx context.Context, tx cap.Tx) error {
		db := tx.(*gorm.DB)
		harness.Must(t, db.Exec("SET LOCAL ROLE "+role).Error)
		harness.Must(t, publishReceipt(ctx, api, tx, "acme"))
		harness.Must(t, wantTenantsToldApart(t, api, tx)) //nolint:contextcheck // it uses the test's
		if got := harness.Strings(t, db, "SELECT quote_ident(current_user)")[0]; got != role {
			t.Errorf("the role is %s", got)
		}
		return nil
	}))
}
