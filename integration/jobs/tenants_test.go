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
	role := harness.Strings(t, store.DB(), "SELECT quote_ident(current_database())")[0]
	harness.Must(t, store.DB().Exec(fmt.Sprintf("CREATE ROLE %[1]s; GRANT INSERT, SELECT (id, seq) ON cap_published TO %[1]s", role)).Error)
	t.Cleanup(func() {
		harness.Must(t, store.DB().Exec(fmt.Sprintf("DROP OWNED BY %[1]s; DROP ROLE %[1]s", role)).Error)
	})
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
