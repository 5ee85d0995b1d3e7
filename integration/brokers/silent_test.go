package brokers

import (
	"testing"
	"time"

	"github.com/capbus/gocap/cap"
	"github.com/capbus/gocap/integration/internal/harness"
)

// A firewall can drop connections without telling the client. With its default timeouts, each transport
// must notice that, both while it sends and while it only waits for messages.
func TestSilentlyDroppedConnectionsAreReplaced(t *testing.T) {
	t.Parallel()
	eachFixture(t, func(f fixture) bool { return f.plain != nil }, func(t *testing.T, f fixture) {
		t.Helper()
		t.Parallel()
		open := f.plain(t)
		declareGroups(t, open(nil), "g", "ordered")
		link := &network{silent: true}
		var plain, ordered harness.Journal
		consumer := harness.Start(t, newBus(t, open(link), parcels("g", &plain), parcels("ordered", &ordered)))
		publisher := harness.Start(t, newBus(t, open(link)))
		want := publishParcels(t, publisher, "a", 5, 100, cap.WithKey("k"))
		plain.Wait(t, len(want))
		ordered.Wait(t, len(want))
		if link.connections() == 0 {
			t.Fatal("the transport does not use the test's network")
		}

		link.cut(false)
		dropped := time.Now()
		want = append(want, publishParcels(t, publisher, "b", 5, 100, cap.WithKey("k"))...)
		waitSent(t, publisher)
		t.Logf("sent after %v", time.Since(dropped))
		plain.Wait(t, len(want))
		plain.Exactly(t, want)
		wantInOrder(t, &ordered, want)
		t.Logf("handled after %v", time.Since(dropped))
		wantHealthy(t, publisher, consumer)
	})
}
