package torture

import (
	"context"
	"errors"
	"fmt"
	"hash/crc32"
	"sync"
	"time"

	"github.com/capbus/gocap/cap"
	"github.com/capbus/gocap/operator"
	"github.com/capbus/gocap/storage"
	"github.com/capbus/gocap/subscribe"
)

const (
	// wrongTenant is the note of a handler whose context has another tenant than its message.
	wrongTenant = "wrong-tenant"
	// repairedSubscriber is the only subscription whose failed rows the audit allows to change.
	repairedSubscriber = "repaired"
	// The partner is down for the first half of each outagePeriod, on the clock that all processes share.
	outagePeriod = 3 * time.Second
)

// tenantOf gives most messages to one tenant, and some to none. Runs with a broken safeguard have no tenants.
func (c *child) tenantOf(m message) string {
	if c.Broken != "" {
		return ""
	}
	return [...]string{"", "acme", "zeta", "large"}[min(3, crc32.ChecksumIEEE([]byte(m.ID))%10)]
}

func (c *child) checkTenant(ctx context.Context, m message) {
	if got := cap.TenantFromContext(ctx); got != c.tenantOf(m) {
		c.notes.add(wrongTenant, fmt.Sprintf("%s of tenant %q was handled as %q", m.ID, c.tenantOf(m), got))
	}
}

// addTenants turns on tenants, and adds the subscriptions that have outages and repairs. Probes and
// repairs repeat the number of an attempt, so their attempts are not noted.
func (c *child) addTenants(opts *cap.Options) {
	if opts.TenantHeader = "tenant"; !c.Handles {
		return
	}
	books := subscribe.Group("books")
	breaker := subscribe.BreakerConfig{Window: 2, ProbeInterval: 50 * time.Millisecond, MaxProbeInterval: 200 * time.Millisecond}
	opts.Subscriptions = append(opts.Subscriptions,
		subscribe.To(partner, inTx(c.shop, c.callPartner), books, subscribe.CircuitBreaker(breaker), subscribe.TenantConcurrency(1)),
		subscribe.To(repaired, inTx(c.shop, c.rejectUntilFixed), books, subscribe.Name(repairedSubscriber)))
}

func (c *child) callPartner(ctx context.Context, add effectWriter, m message) error {
	if time.Duration(time.Now().UnixNano())%outagePeriod < outagePeriod/2 {
		return errors.New("the partner is down")
	}
	c.checkTenant(ctx, m)
	return c.effect(ctx, add, m)
}

func (c *child) rejectUntilFixed(ctx context.Context, add effectWriter, m message) error {
	if time.Now().Before(m.FixedAt) {
		return subscribe.Reject(errors.New("not fixed yet"))
	}
	c.checkTenant(ctx, m)
	return c.effect(ctx, add, m)
}

// retryFailures makes a bulk retry every second, until stop is called.
func (a *arena) retryFailures() (stop func()) {
	op, err := operator.New(a.shop.storage(), operator.Config{})
	must(a.t, err)
	ctx, cancel := context.WithCancel(a.t.Context())
	var loop sync.WaitGroup
	loop.Go(func() {
		for tick := time.Tick(time.Second); ; {
			select {
			case <-ctx.Done():
				return
			case <-tick:
			}
			// The database may be unavailable. A retry that never works shows as a loss.
			if r, _ := op.RetryMatching(ctx, operator.Filter{Box: operator.Received, Topic: repaired}, operator.Bulk{}); r.Done > 0 {
				a.counted("bulk retry")
			}
		}
	})
	return func() { cancel(); loop.Wait() }
}

// unlessRepaired begins the condition of an audit trigger. It excludes the changes of retryFailures.
func unlessRepaired(table string) string {
	if table != "cap_received" {
		return ""
	}
	return fmt.Sprintf("NOT (OLD.subscriber = '%s' AND OLD.status = %d AND OLD.expires_at IS NOT NULL AND NEW.expires_at IS NULL) AND ",
		repairedSubscriber, storage.Failed)
}
