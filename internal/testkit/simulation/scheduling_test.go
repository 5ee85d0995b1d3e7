package simulation

import (
	"fmt"
	"slices"
	"time"

	"github.com/capbus/gocap/storage"
	"github.com/capbus/gocap/subscribe"
)

// schedulingDraws are the options that make messages wait although a worker is free.
func (sc *scenario) schedulingDraws(d dice) []optionDraw {
	return []optionDraw{
		{"CircuitBreaker", 25, func(s *subscription) (subscribe.Option, string) {
			cfg := subscribe.BreakerConfig{Window: oneOf(d, 1, 4, 0), MaxProbeInterval: 2 * time.Second}
			if s.breaker = true; !s.inSaga() && d.percent(60) {
				start := d.upTo(oneOf(d, time.Second, 15*time.Second))
				s.partnerOutage = period{start, start + d.upTo(30*time.Second)}
			}
			return subscribe.CircuitBreaker(cfg), fmt.Sprint(cfg.Window, ", the partner is down from ", s.partnerOutage.start, " to ", s.partnerOutage.end)
		}},
		{"TenantConcurrency", 40, func(s *subscription) (subscribe.Option, string) {
			if !sc.tenantHeader {
				return nil, ""
			}
			s.tenantConcurrency = oneOf(d, 1, 2)
			return subscribe.TenantConcurrency(s.tenantConcurrency), fmt.Sprint(s.tenantConcurrency)
		}},
	}
}

// partnerError is the failure of a message while the partner of its handler is down.
func partnerError(m *message) error { return fmt.Errorf("the partner is down: %w", &handlerError{m}) }

// checkBreaker verifies that a partner's outage fails no message that has never failed for another reason.
func (w *world) checkBreaker(s *subscription) {
	other := map[storage.ID]bool{}
	for _, o := range w.outcomes[s] {
		d := w.deliveryOfRow(w.rows[o.ID])
		switch {
		case d == nil || o.Error == "":
		case d.msg.behavior != healthy || o.Error != partnerError(d.msg).Error():
			other[o.ID] = true
		case o.Attempt >= s.attempts && !other[o.ID]:
			w.violateFor(d, wronglyFailed, "at %v, in its partner's outage", o.at)
		}
	}
}

// checkTenantConcurrency verifies the limit on each tenant's calls in one process.
func (w *world) checkTenantConcurrency(s *subscription) {
	var running []*call
	for _, c := range w.calls[s] {
		running = append(slices.DeleteFunc(running, func(other *call) bool { return other.end <= c.start }), c)
		tenant := c.entries[0].msg.tenant
		same := filter(running, func(other *call) bool { return other.process == c.process && other.entries[0].msg.tenant == tenant })
		if s.tenantConcurrency > 0 && len(same) > s.tenantConcurrency {
			w.violate(limitExceeded, "%v: %d calls of tenant %q run on instance %d at %v", s, len(same), tenant, c.process.instance, c.start)
		}
	}
}
