package upgrade

import (
	"fmt"
	"testing"

	"github.com/capbus/gocap/cap"
	"github.com/capbus/gocap/integration/internal/harness"
	"github.com/capbus/gocap/integration/upgrade/service"
	"github.com/capbus/gocap/operator"
	"github.com/capbus/gocap/transport/memqueue"
)

// testTenantIndex adds the index by tenant under a running release, which then restarts.
func testTenantIndex(t *testing.T, d *deployment, oldProgram, _ string) {
	t.Helper()
	const tenant = `R&D <"é">` // its encoding must be the same in every release
	var events []service.Event
	work := func(in *instance) {
		for _, name := range []string{tenant, tenant + "2"} {
			for _, key := range []string{"", "k"} {
				e := service.Event{Name: fmt.Sprint("event-", len(events)), Key: key, Headers: map[string]string{"org": name}}
				events = append(events, e)
				in.do("publish", e)
			}
		}
		wantOneEffectEach(t, events, d.drain(len(events)))
	}
	old := start(t, oldProgram, "old", d.cfg)
	work(old)
	store := harness.OpenAnyStore(t, d.cfg.Database, d.cfg.DSN, 4)
	must(t, harness.NewBus(t, store, memqueue.New(memqueue.Config{}), func(o *cap.Options) { o.TenantHeader = "org" }).Migrate(t.Context()))
	work(old)
	old.stop()
	old = start(t, oldProgram, "restarted", d.cfg)
	work(old)
	old.stop()
	for _, box := range []operator.Box{operator.Published, operator.Received} {
		r, err := d.operator.EraseMatching(t.Context(), operator.Filter{Box: box, Tenant: tenant, TenantHeader: "org"}, operator.Bulk{})
		if err != nil || r.Done != len(events)/2 {
			t.Errorf("erasing one of two tenants among %d %s messages: %+v, %v", len(events), box, r, err)
		}
	}
}
