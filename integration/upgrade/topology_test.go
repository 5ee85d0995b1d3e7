package upgrade

import (
	"fmt"
	"maps"
	"path"
	"slices"
	"strings"
	"testing"

	"github.com/capbus/gocap/integration/internal/harness"
	"github.com/capbus/gocap/integration/upgrade/service"
	"github.com/capbus/gocap/integration/upgrade/service/format12"
	"github.com/capbus/gocap/internal/testkit/testwait"
	"github.com/capbus/gocap/operator"
	"github.com/capbus/gocap/storage"
)

// testKnownGroups has one version refuse to move a subscription that a stopped instance of the other has had.
func testKnownGroups(t *testing.T, d *deployment, firstProgram, secondProgram string) {
	t.Helper()
	first := start(t, firstProgram, "first", d.cfg)
	awaitEntries(t, d.metadata, entryCounts{"known-group": len(d.cfg.Groups)})
	first.stop()

	moved := launch(t, secondProgram, "moved", d.with("plain", format12.Moved))
	if reply := moved.exchange(service.Command{Op: "start"}); !strings.Contains(reply.Error, "has had it in group keyed") {
		t.Errorf("after the move, the start has the result %q", reply.Error)
	}
	start(t, secondProgram, "unchanged", d.cfg).stop()
}

// testMetadataEntries checks that both versions describe a service's groups and queues alike.
func testMetadataEntries(t *testing.T, d *deployment, oldProgram, newProgram string) {
	t.Helper()
	d.cfg.WithoutOrderOption = true
	d.declareWithoutOrder("keyed") // only a queue with competing receivers gets an entry for its first key
	groups := len(d.cfg.Groups)
	counts := entryCounts{"known-group": groups, "declared-topics": groups, "keyed-queue": 1, "retention": 1, "deletion": 1}
	handled := 0
	entriesOf := func(program string) map[string]string {
		in := start(t, program, "instance", d.cfg)
		e := service.Event{Name: fmt.Sprint("event-", handled), Key: "k"}
		in.do("publish", e)
		handled++
		d.drain(handled)
		in.send(service.Command{Op: "delete", Args: []string{in.awaitReceived(e, operator.Succeeded).ID}})
		entries := awaitEntries(t, d.metadata, counts)
		in.stop()
		return removeEntries(t, d.metadata, entries)
	}
	released := entriesOf(oldProgram)
	wantFields(t, entriesOf(newProgram), released)
}

// testQueuesClaimsAndNotes checks that both versions describe a service's queues, its schedule and the partitions
// for its keys alike. The working tree must also report a format, or the release would take it for an older one.
func testQueuesClaimsAndNotes(t *testing.T, d *deployment, oldProgram, newProgram string) {
	t.Helper()
	d.cfg.DefaultGroup = "shop"
	d.cfg.Scheduled = true
	entriesOf := func(program string) map[string]string {
		in := start(t, program, "instance", d.cfg)
		in.do("publish", service.Event{Name: "event", Key: "k"})
		entries := awaitEntries(t, d.metadata, entryCounts{"group-queue": len(d.cfg.Groups), "schedule-claim": 1, "sender-note": 1})
		reports, err := d.operator.Instances(t.Context())
		must(t, err)
		if len(reports) != 1 || reports[0].Format < 14 {
			t.Errorf("the reports are %+v", reports)
		}
		in.stop()
		return removeEntries(t, d.metadata, entries)
	}
	released := entriesOf(oldProgram)
	wantFields(t, entriesOf(newProgram), released)
}

// testForwardingGroups checks that both versions describe the groups in the home database of shards alike.
func testForwardingGroups(t *testing.T, d *deployment, oldProgram, newProgram string) {
	t.Helper()
	dsn := harness.NewDSN(t, "postgres")
	home := openStore(t, "postgres", dsn)
	entriesOf := func(program string) map[string]string {
		in := launch(t, program, "instance", d.cfg)
		in.send(service.Command{Op: "start shards", Args: []string{dsn}})
		entries := awaitEntries(t, home, entryCounts{"known-group": len(d.cfg.Groups)})
		in.kill()
		return removeEntries(t, home, entries)
	}
	released := entriesOf(oldProgram)
	isForwards := func(field string) bool { return path.Base(field) == "forwards" }
	if !slices.ContainsFunc(slices.Collect(maps.Keys(released)), isForwards) {
		t.Fatalf("no group of the release forwards: %q", released)
	}
	wantFields(t, entriesOf(newProgram), released)
}

// entryCounts has the number of metadata entries of some kinds.
type entryCounts map[string]int

// awaitEntries waits until each kind has its number of entries, and returns them.
func awaitEntries(t *testing.T, store storage.Metadata, counts entryCounts) (all []storage.Entry) {
	t.Helper()
	for kind, count := range counts {
		var entries []storage.Entry
		testwait.Eventually(t, fmt.Sprintf("there are %d entries of the kind %s", count, kind), func() bool {
			var err error
			entries, err = store.Entries(t.Context(), storage.EntryQuery{Kind: kind, Limit: count + 1})
			must(t, err)
			return len(entries) == count
		})
		all = append(all, entries...)
	}
	return all
}

// removeEntries deletes entries, so that the next instance writes them anew. It returns their fields as flatten does,
// with a placeholder for each value that depends on the process or the time.
func removeEntries(t *testing.T, store storage.Metadata, entries []storage.Entry) map[string]string {
	t.Helper()
	fields := map[string]string{}
	for _, e := range entries {
		must(t, store.DeleteEntry(t.Context(), e.Kind, e.Name))
		name := e.Kind + "/" + e.Name
		fields[name] = "stored"
		flatten(fields, name+"/value", e.Value)
	}
	for field := range fields {
		isTime := strings.HasPrefix(field, "deletion/")
		if isTime || slices.Contains([]string{"instance", "program", "from", "until", "since"}, path.Base(field)) {
			fields[field] = "any"
		}
	}
	return fields
}

// wantFields checks that the working tree stores each field as the release does. It may add others.
func wantFields(t *testing.T, current, released map[string]string) {
	t.Helper()
	for field, want := range released {
		if got := current[field]; got != want {
			t.Errorf("%s is stored as %q, want %q", field, got, want)
		}
	}
}
