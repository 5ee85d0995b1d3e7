package saga

import (
	"context"
	"maps"

	"github.com/capbus/gocap/cap"
	"github.com/capbus/gocap/internal/message/tenant"
)

// addTenant returns the headers of a new saga with the tenant of ctx, unless they name one.
func addTenant(ctx context.Context, bus *cap.Bus, headers map[string]string) (map[string]string, error) {
	name := tenant.From(ctx)
	if name == "" {
		return headers, nil
	}
	header := bus.Options().TenantHeader
	if header == "" {
		return nil, tenant.ErrNoHeader
	}
	all := map[string]string{header: name}
	maps.Copy(all, headers)
	return all, nil
}

// withTenantOf replaces the tenant of ctx with that in the headers of a saga or a command. The
// context may be that of another tenant's signal, or have lost its values.
func withTenantOf(ctx context.Context, bus *cap.Bus, headers map[string]string) context.Context {
	return tenant.With(ctx, tenant.Header(bus.Options().TenantHeader).In(headers))
}
