package upgrade

import (
	"maps"
	"path"
	"slices"
	"testing"

	"github.com/twmb/franz-go/pkg/kadm"
	"github.com/twmb/franz-go/pkg/kgo"

	"github.com/capbus/gocap/integration/upgrade/service"
)

// testKafkaPositions has Kafka forget a group whose positions one version has recorded. The other version resumes
// there, and keeps their times.
func testKafkaPositions(t *testing.T, d *deployment, firstProgram, secondProgram string) {
	t.Helper()
	positions := func() map[string]string {
		fields := map[string]string{}
		for _, e := range awaitEntries(t, d.metadata, entryCounts{"queue-positions": len(d.cfg.Groups)}) {
			flatten(fields, e.Name, e.Value)
		}
		return fields
	}
	events := []service.Event{{Name: "first"}, {Name: "first with a key", Key: "k"}, {Name: "second"}, {Name: "second with a key", Key: "k"}}
	first := start(t, firstProgram, "first", d.cfg)
	first.do("publish", events[:2]...)
	d.drain(2)
	first.stop()
	recorded := positions()
	if !slices.ContainsFunc(slices.Collect(maps.Keys(recorded)), func(field string) bool { return path.Base(field) == "seen" }) {
		t.Fatalf("no position has a time: %q", recorded)
	}

	admin, err := kadm.NewOptClient(kgo.SeedBrokers(d.cfg.Broker.Address))
	must(t, err)
	defer admin.Close()
	deleted, err := admin.DeleteGroups(t.Context(), "plain.v1", "keyed.v1")
	must(t, err)
	must(t, deleted.Error())
	// Without these rows, a group that starts over repeats its effects.
	must(t, d.db.Exec("DELETE FROM cap_received").Error)

	start(t, secondProgram, "second, idle", d.cfg).stop()
	wantFields(t, positions(), recorded)
	second := start(t, secondProgram, "second", d.cfg)
	second.do("publish", events[2:]...)
	wantOneEffectEach(t, events, d.drain(len(events)))
	second.stop()
}
