package upgrade

import (
	"strings"
	"testing"

	"github.com/capbus/gocap/integration/upgrade/service"
	"github.com/capbus/gocap/internal/testkit/testwait"
	"github.com/capbus/gocap/operator"
)

// testHeldAndErased leaves a held key and an erased message to a release that knows neither.
func testHeldAndErased(t *testing.T, d *deployment, oldProgram, newProgram string) {
	t.Helper()
	cfg := d.cfg
	cfg.Hold, cfg.Faulty = true, true
	current := start(t, newProgram, "new", cfg)
	old := launch(t, oldProgram, "old", d.cfg)
	held := []service.Event{{Name: "inbox-failed", Key: "k"}, {Name: "behind", Key: "k"}, {Name: "received by the release", Key: "k"}}
	current.do("publish", held[:2]...)
	var head *operator.Message
	testwait.Eventually(t, "the key is held", func() bool {
		head = find(current.do("list").Rows, "received", "inbox-failed")
		return head != nil && head.Held
	})
	old.do("start")
	current.stop()

	other := service.Event{Name: "other key", Key: "l"}
	old.do("publish", held[2], other)
	testwait.Eventually(t, "the release handles another key", func() bool { return d.effects() > 0 })
	erased := find(old.do("list").Rows, "received", other.Name).ID
	res, err := d.operator.Erase(t.Context(), operator.Received, erased)
	must(t, err)
	must(t, res.Err())
	old.do("requeue", service.Event{Name: erased})
	testwait.Eventually(t, "the release rejects the erased message", func() bool {
		m, err := d.operator.Read(t.Context(), operator.Received, erased)
		must(t, err)
		return m.State == operator.Failed && strings.Contains(m.LastError, "stored headers cannot be read")
	})
	// The collector deletes only rows that have an expiry.
	if n, kept := d.effects(), d.count(d.db.Table("cap_received").Where("ordering_key IS NOT NULL AND expires_at IS NULL")); n != 1 || kept != len(held) {
		t.Fatalf("the release has passed the held message: %d effects, %d unfinished rows", n, kept)
	}

	res, err = d.operator.Retry(t.Context(), operator.Received, head.ID)
	must(t, err)
	must(t, res.Err())
	wantOneEffectEach(t, append(held, other), d.drain(len(held)+1))
	old.stop()
}
