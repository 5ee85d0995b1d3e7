package subscribe

import "fmt"

// TenantConcurrency is how many runs of this handler one tenant may have in an instance at the same
// time, so that a tenant whose calls hang leaves workers for the others. Messages without a tenant
// count as one tenant. It needs Options.TenantHeader. Defaults to no limit.
func TenantConcurrency(n int) Option {
	return func(s *Subscription) {
		s.check(n > 0 && n <= MaxConcurrency, fmt.Sprintf("TenantConcurrency: %d is not between 1 and %d", n, MaxConcurrency))
		s.tenantConcurrency = n
	}
}

func (c *routeBuilder) checkTenants(s Subscription) error {
	if s.tenantConcurrency != 0 && c.TenantHeader == "" {
		return fmt.Errorf("subscription %s: TenantConcurrency needs Options.TenantHeader", s)
	}
	return nil
}
