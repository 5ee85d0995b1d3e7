package upgrade

import (
	"testing"

	"github.com/capbus/gocap/integration/upgrade/service"
)

// testUnfinishedReplay has one version end its process during a replay. The other version resumes that replay, so
// that each message runs exactly once more.
func testUnfinishedReplay(t *testing.T, d *deployment, firstProgram, secondProgram string) {
	t.Helper()
	events := []service.Event{{Name: "one"}, {Name: "two"}, {Name: "three"}}
	first := start(t, firstProgram, "first", d.cfg)
	first.do("publish", events...)
	d.drain(len(events))
	first.stop()
	interrupted := launch(t, firstProgram, "first operator", d.cfg)
	interrupted.begin("replay and exit")
	must(t, interrupted.cmd.Wait())

	second := start(t, secondProgram, "second", d.cfg)
	d.drain(2 * len(events))
	if again := second.number("replay"); again != 0 {
		t.Errorf("the resumed replay has repeated %d messages", again)
	}
	if replayed := second.number("replay"); replayed != len(events) {
		t.Errorf("the next replay has taken %d messages, want %d", replayed, len(events))
	}
	second.stop()
}
