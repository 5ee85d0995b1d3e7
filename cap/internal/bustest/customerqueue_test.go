package bustest

import (
	"context"
	"slices"
	"strconv"
	"testing"
	"time"

	"github.com/capbus/gocap/cap"
	"github.com/capbus/gocap/subscribe"
)

// This is the recipe "A queue per customer" of docs/tenants.md, in both forms.
func TestOneSubscriptionGivesEachCustomerAQueue(t *testing.T) {
	t.Parallel()
	for ordered, options := range map[bool][]subscribe.Option{true: {subscribe.Ordered()}, false: {subscribe.Unordered(), subscribe.TenantConcurrency(2)}} {
		inService(t, func(s *service) {
			var delivered journal
			recovered := make(chan struct{})
			defer close(recovered)
			bus := s.start(nil, subscribe.To("webhook.due", func(ctx context.Context, text string) error {
				if cap.TenantFromContext(ctx) == "hanging" {
					<-recovered
				}
				return delivered.handle(ctx, text)
			}, append(options, subscribe.Concurrency(16), subscribe.Timeout(30*time.Second))...))
			publish := func(customer string, count int) {
				key := cap.WithoutKey()
				if ordered {
					key = cap.WithKey(customer)
				}
				for n := range count {
					s.must(bus.Publish(s.as(customer), cap.NoTx, "webhook.due", strconv.Itoa(n), key))
				}
				pass(5 * time.Second)
			}
			publish("hanging", 200)
			publish("new", 3)
			got := delivered.take()
			if !ordered {
				slices.Sort(got)
			}
			if !slices.Equal(got, []string{"0", "1", "2"}) {
				s.Errorf("ordered %t: the new customer has got %q", ordered, got)
			}
		})
	}
}
