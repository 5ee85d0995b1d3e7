package cli

import (
	"context"
	"testing"
	"time"

	"github.com/capbus/gocap/cap"
	"github.com/capbus/gocap/integration/internal/harness"
	"github.com/capbus/gocap/internal/testkit/testwait"
	"github.com/capbus/gocap/subscribe"
)

func TestABlockedKeyIsListedWithItsBlocker(t *testing.T) {
	t.Parallel()
	harness.EachDatabase(t, func(t *testing.T, kind string) {
		t.Helper()
		snooze := func(context.Context, int) error { return subscribe.Snooze(time.Hour) }
		s := startService(t, kind, newQueue(), harness.Subscribe("placed", snooze))
		blocker := s.publish("placed", 0, cap.WithKey("order-17"))
		for i := range 3 {
			s.publish("placed", 1+i, cap.WithKey("order-17"))
		}
		testwait.Eventually(t, "three messages wait", func() bool { return s.run(0, "keys --json").contains(`"waiting":{"count":3}`) })
		s.run(0, "keys").has("order-17", blocker, "planned wait until")
		s.run(0, "doctor").has("key order-17", "wait behind its first one")
		s.run(0, "list --box received --key order-17 --oldest").has("KEY", "order-17", blocker)
	})
}
