package bustest

import (
	"context"
	"fmt"
	"testing"
	"time"

	"github.com/capbus/gocap/cap"
	"github.com/capbus/gocap/subscribe"
)

func TestInfoHasTheLimitOfAttempts(t *testing.T) {
	t.Parallel()
	for name, c := range map[string]struct {
		options []subscribe.Option
		want    string
	}{
		"of the bus":          {nil, "1 of 7"},
		"of the subscription": {[]subscribe.Option{subscribe.FailedRetryCount(2)}, "1 of 2"},
		"of a shared order":   {[]subscribe.Option{subscribe.OrderedWith("orders"), subscribe.FailedRetryCount(4)}, "1 of 4"},
		"of the broker":       {[]subscribe.Option{subscribe.BrokerRetry(0, 0)}, "1 of 3"},
		"of a broadcast":      {[]subscribe.Option{subscribe.Broadcast(func(context.Context) {})}, "1 of 1"},
	} {
		t.Run(name, func(t *testing.T) {
			t.Parallel()
			inService(t, func(s *service) {
				var j journal
				bus := s.start(func(o *cap.Options) {
					o.FailedRetryCount = 7
					if name == "of the broker" {
						o.Transport = parkingQueue{s.queue}
					}
				}, subscribe.To("job", func(ctx context.Context, _ string) error {
					info, _ := cap.InfoFromContext(ctx)
					return j.handle(ctx, fmt.Sprintf("%d of %d", info.Attempt, info.MaxAttempts))
				}, c.options...))
				s.must(bus.Publish(s.Context(), cap.NoTx, "job", ""))
				pass(time.Minute)
				s.wantCalls(&j, c.want)
			})
		})
	}
}

func TestTheCallbackOfAParkedMessageKnowsARejection(t *testing.T) {
	t.Parallel()
	for rejected, result := range map[bool]error{true: subscribe.Reject(errOutage), false: errOutage} {
		inService(t, func(s *service) {
			var j journal
			bus := s.start(func(o *cap.Options) {
				o.Transport = parkingQueue{s.queue}
				o.FailedThresholdCallback = func(ctx context.Context, f cap.FailedInfo) { _ = j.handle(ctx, fmt.Sprint(f.Rejected, f.LastError)) }
			}, subscribe.To("paid", func(context.Context, string) error { return result }, subscribe.BrokerRetry(1, time.Second)))
			s.must(bus.Publish(s.Context(), cap.NoTx, "paid", ""))
			pass(time.Minute)
			s.wantCalls(&j, fmt.Sprint(rejected, errOutage.Error()))
		})
	}
}
