package upgrade

import (
	"crypto/sha256"
	"encoding/json"
	"fmt"
	"testing"

	"github.com/capbus/gocap/integration/upgrade/service"
	"github.com/capbus/gocap/internal/testkit/testwait"
	"github.com/capbus/gocap/storage"
)

// permits is the limit in these tests. They do not depend on time: a start counts for an hour,
// and a running handler waits at a gate.
const permits = 3

// rateLease is long because a claim times out after a third of the lease. If 0.3.0 stops just after that, it keeps
// its share for the whole hour.
const rateLease = 10 * service.Lease

// testStoredPermits has the working tree count the starts of a release that has stopped.
func testStoredPermits(t *testing.T, d *deployment, oldProgram, newProgram string) {
	t.Helper()
	d.cfg = d.with("plain")
	d.cfg.PerHour = permits
	d.cfg.Lease = rateLease
	events := make([]service.Event, 2*permits)
	for i := range events {
		events[i].Name = fmt.Sprint("event-", i)
	}
	const used = permits - 1
	old := start(t, oldProgram, "old", d.cfg)
	old.do("publish", events[:used]...)
	d.drain(used)
	old.do("stop")
	current := start(t, newProgram, "new", d.cfg)
	current.do("publish", events[used:]...)
	d.wantLimitReached(old, current)
	current.stop()
}

// testRateLimit has each version count the starts of the other, both while that runs and after it has stopped.
func testRateLimit(t *testing.T, d *deployment, firstProgram, secondProgram string) {
	t.Helper()
	d.cfg = d.with("plain")
	d.cfg.PerHour = permits
	d.cfg.Lease = rateLease
	first, second, _ := d.exhaustPermits(firstProgram, secondProgram)
	first.do("stop")
	second.do("stop")
	third := start(t, firstProgram, "third", d.cfg)
	d.wantLimitReached(first, second, third)
	third.stop()
}

// testGlobalConcurrency has one version wait for the handlers of the other, and then take their permits.
func testGlobalConcurrency(t *testing.T, d *deployment, firstProgram, secondProgram string) {
	t.Helper()
	d.cfg = d.with("plain")
	d.cfg.AtOnce, d.cfg.Gated, d.cfg.Lease = permits, true, testwait.Timeout
	first, second, events := d.exhaustPermits(firstProgram, secondProgram)
	first.do("open gate")
	testwait.Eventually(t, "the second instance has all permits", func() bool { return second.number("starts") == permits })
	second.do("open gate")
	wantOneEffectEach(t, events, d.drain(len(events)))
	first.stop()
	second.stop()
}

// exhaustPermits has one instance use all permits but one, and gives another enough messages for all of them.
func (d *deployment) exhaustPermits(firstProgram, secondProgram string) (first, second *instance, events []service.Event) {
	d.t.Helper()
	const used = permits - 1
	for i := range used + permits {
		events = append(events, service.Event{Name: fmt.Sprint("event-", i)})
	}
	first = start(d.t, firstProgram, "first", d.cfg)
	first.do("publish", events[:used]...)
	testwait.Eventually(d.t, "the first instance starts its messages", func() bool { return first.number("starts") >= used })
	d.pausePlainGroup(first)
	second = start(d.t, secondProgram, "second", d.cfg)
	second.do("publish", events[used:]...)
	d.wantLimitReached(first, second)
	return first, second, events
}

// wantLimitReached waits until an instance has stored that it wants a permit and does not get
// one. The instances together must then have started exactly as many handlers as there are permits.
func (d *deployment) wantLimitReached(instances ...*instance) {
	d.t.Helper()
	testwait.Eventually(d.t, "all permits are used, and an instance's claim wants more than it holds", func() bool {
		held, wanted := d.claimedPermits()
		starts := 0
		for _, in := range instances {
			starts += in.number("starts")
		}
		if starts > permits {
			d.t.Fatalf("%d handlers have started on %d permits", starts, permits)
		}
		return starts == permits && held == permits && wanted > permits
	})
}

// claimedPermits sums the claims for the plain group's limit, as format 3 stores them.
func (d *deployment) claimedPermits() (held, wanted int) {
	d.t.Helper()
	sum := sha256.Sum256(fmt.Append(nil, d.cfg.PerHour > 0, "plain\x00plain.*"))
	entries, err := d.metadata.Entries(d.t.Context(), storage.EntryQuery{Kind: fmt.Sprintf("limit%x", sum[:7]), Limit: 100})
	must(d.t, err)
	for _, e := range entries {
		var claim struct{ Held, Wanted int }
		must(d.t, json.Unmarshal(e.Value, &claim))
		held, wanted = held+claim.Held, wanted+claim.Wanted
	}
	return held, wanted
}
