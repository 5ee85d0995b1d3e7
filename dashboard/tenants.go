package dashboard

import (
	"context"
	"errors"
	"time"

	"github.com/capbus/gocap/operator"
)

// tenantScanTime is longer than scanTime, because a ranking of a few messages says little.
const tenantScanTime = 300 * time.Millisecond

type tenantsPage struct {
	Services []serviceTenants
	Box      string
}

type serviceTenants struct {
	operator.Tenants // without a Header, the page asks for one

	Service string
}

// Amount marks a count as a lower bound if not all messages were read.
func (s serviceTenants) Amount(count int) operator.Amount {
	return operator.Amount{Count: count, More: s.Partial}
}

func (d *Dashboard) tenants(ctx context.Context, r *request) error {
	f, err := parseFilter(r.Form, "exact")
	if err != nil {
		return err
	}
	services, err := readSelected(ctx, r, func(ctx context.Context, s *service) (serviceTenants, error) {
		op := s.op
		if !r.Form.Has("exact") {
			op = op.WithScanTime(tenantScanTime)
		}
		tenants, err := op.Tenants(ctx, f)
		if err != nil && !errors.Is(err, operator.ErrNoTenantHeader) {
			return serviceTenants{}, err
		}
		tenants.Backlogs = tenants.Backlogs[:min(len(tenants.Backlogs), pageSize)]
		return serviceTenants{tenants, s.Name}, nil
	})
	if err != nil {
		return err
	}
	return render(d, r, "tenants", tenantsPage{services, f.Box.String()})
}
