package upgrade

import (
	"fmt"
	"slices"
	"strings"
	"testing"

	"go.mongodb.org/mongo-driver/v2/bson"

	"github.com/capbus/gocap/cap"
	"github.com/capbus/gocap/integration/internal/harness"
	"github.com/capbus/gocap/integration/upgrade/service"
	"github.com/capbus/gocap/internal/testkit/testwait"
	"github.com/capbus/gocap/operator"
	"github.com/capbus/gocap/transport/memqueue"
)

// testTenantIndex adds the index by tenant to the rows of a release. The last release runs meanwhile, and then restarts.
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
	if !d.rolling {
		old.stop()
	}
	store := harness.OpenAnyStore(t, d.cfg.Database, d.cfg.DSN, 4)
	must(t, harness.NewBus(t, store, memqueue.New(memqueue.Config{}), func(o *cap.Options) { o.TenantHeader = "org" }).Migrate(t.Context()))
	if d.rolling {
		work(old)
		old.stop()
		old = start(t, oldProgram, "restarted", d.cfg)
		work(old)
		old.stop()
	}
	for _, box := range []operator.Box{operator.Published, operator.Received} {
		r, err := d.operator.EraseMatching(t.Context(), operator.Filter{Box: box, Tenant: tenant, TenantHeader: "org"}, operator.Bulk{})
		if err != nil || r.Done != len(events)/2 {
			t.Errorf("erasing one of two tenants among %d %s messages: %+v, %v", len(events), box, r, err)
		}
	}
}

// testTenantDigests checks that both versions index a tenant alike, and that the working tree polls the release's rows.
func testTenantDigests(t *testing.T, d *deployment, oldProgram, newProgram string) {
	t.Helper()
	d.cfg.TenantHeader = "org"
	faulty, tenants := d.cfg, []string{"acme", strings.Repeat(`R&D <"é">`, 20)}
	faulty.Faulty = true
	for i, program := range []string{oldProgram, newProgram} {
		in := start(t, program, "failing", faulty)
		for _, tenant := range tenants {
			in.do("publish", service.Event{Name: "inbox-retrying", Headers: map[string]string{"org": tenant}})
		}
		testwait.Eventually(t, "all are stored with a digest", func() bool { return len(d.tenantDigests()) == (i+1)*len(tenants) })
		in.stop()
	}
	if digests := slices.Compact(slices.Sorted(slices.Values(d.tenantDigests()))); len(digests) != len(tenants) {
		t.Errorf("%d tenants have the digests %q", len(tenants), digests)
	}
	current := start(t, newProgram, "new", d.cfg)
	if effects := d.drain(2 * len(tenants)); len(effects) != 2*len(tenants) {
		t.Errorf("the effects are %+v", effects)
	}
	current.stop()
}

// tenantDigests returns the digest of each inbox row that has one.
func (d *deployment) tenantDigests() (digests []string) {
	d.t.Helper()
	if d.mongo == nil {
		must(d.t, d.db.Table("cap_received").Where("tenant_digest IS NOT NULL").Pluck("tenant_digest", &digests).Error)
		return digests
	}
	cursor, err := d.mongo.Collection("cap_received").Find(d.t.Context(), bson.M{"tenant": bson.M{"$exists": true}})
	must(d.t, err)
	var rows []struct{ Tenant string }
	must(d.t, cursor.All(d.t.Context(), &rows))
	for _, row := range rows {
		digests = append(digests, row.Tenant)
	}
	return digests
}

// testTenantsKeys has one version's tracker store a key for a tenant, and a key without one. For the other version,
// each counts where it was stored, and the first for no other tenant. Up to 0.13.0, a message without a tenant saw the
// keys of all tenants, and its own key counted for all. For the working tree, no tenant is a tenant of its own.
func testTenantsKeys(t *testing.T, d *deployment, firstProgram, secondProgram string) {
	t.Helper()
	const tenant = `R&D <"é">`
	d.cfg.TenantHeader = "org"
	handled := 0
	// isNew reports whether the tracker takes a key for new. An empty tenant means none.
	isNew := func(in *instance, tenant, key string) bool {
		e := service.Event{Name: key}
		if tenant != "" {
			e.Headers = map[string]string{"org": tenant}
		}
		in.do("publish", e)
		handled++
		return d.drain(handled)[handled-1].First
	}
	first := start(t, firstProgram, "first", d.cfg)
	if !isNew(first, tenant, "own") || !isNew(first, "", "common") {
		t.Fatal("an empty tracker knows a key")
	}
	first.stop()

	second := start(t, secondProgram, "second", d.cfg)
	for _, c := range []struct {
		tenant, key string
		isNew       bool
	}{
		{tenant: tenant, key: "own"},
		{tenant: "", key: "common"},
		{tenant: "", key: "own", isNew: d.formats[secondProgram] >= 14},
		{tenant: "acme", key: "own", isNew: true},
		{tenant: "acme", key: "common", isNew: d.formats[firstProgram] >= 14},
	} {
		if got := isNew(second, c.tenant, c.key); got != c.isNew {
			t.Errorf("the key %q of the tenant %q: new is %t", c.key, c.tenant, got)
		}
	}
	second.stop()
}
