package dashboard_test

import (
	"testing"
	"time"

	"github.com/capbus/gocap/cap"
)

func TestOverviewCountsMessagesBehindAnUnroutableTopic(t *testing.T) {
	t.Parallel()
	inSite(t, func(s *site) {
		for _, topic := range []string{"order.drafted", "order.placed"} {
			must(s.T, s.bus.Publish(s.Context(), cap.NoTx, topic, order{}, cap.WithKey("k")))
		}
		time.Sleep(10 * time.Second)
		s.get("", "Needs attention", "Messages that wait behind topic order.drafted, which has no subscriber: 1. Start a subscriber")
	})
}
