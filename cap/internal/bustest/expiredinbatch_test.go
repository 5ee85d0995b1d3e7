package bustest

import (
	"context"
	"fmt"
	"testing"
	"time"

	"github.com/capbus/gocap/cap"
	"github.com/capbus/gocap/subscribe"
)

func TestExpiredMessageDoesNotDelayAnEarlierOneOfItsBatch(t *testing.T) {
	t.Parallel()
	inService(t, func(s *service) {
		var j journal
		bus := s.start(func(o *cap.Options) {
			o.HandleTrace = &subscribe.Trace{Expired: func(ctx context.Context, _, _, _ string) { _ = j.handle(ctx, "expired") }}
		}, subscribe.ToBatch("t", func(ctx context.Context, texts []string) error {
			time.Sleep(time.Minute)
			return j.handle(ctx, fmt.Sprint(texts))
		}, subscribe.Ordered()))
		publish := func(text string, lifetime time.Duration) {
			s.must(bus.Publish(s.as("acme"), cap.NoTx, "t", text, cap.WithKey("k"), cap.WithLifetime(lifetime)))
			pass(time.Second)
		}
		publish("first", time.Hour) // the others gather behind it
		publish("earlier", time.Hour)
		publish("late", 10*time.Second)
		publish("later", time.Hour)
		pass(5 * time.Minute)
		s.wantCalls(&j, "[first]", "[earlier]", "expired", "[later]")
	})
}
