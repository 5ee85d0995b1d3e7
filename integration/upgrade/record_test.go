package upgrade

import (
	"testing"

	"github.com/capbus/gocap/integration/upgrade/service"
	"github.com/capbus/gocap/operator"
)

// keepsRecord has one version publish a tombstone with a binary key. The other sends and receives it. In a rollout,
// the first handles the inbox row. want is what the handler learns of the broker's record.
func keepsRecord(want string) scenario {
	return func(t *testing.T, d *deployment, firstProgram, secondProgram string) {
		t.Helper()
		d.cfg.Records = true
		event := service.Event{Name: "deleted"}
		first := launch(t, firstProgram, "first", d.cfg)
		first.do("publish tombstone", event)

		faulty := d.cfg
		faulty.Faulty = true
		second := start(t, secondProgram, "second", faulty)
		second.awaitReceived(event, operator.Retrying)
		second.stop()

		handler := first
		if !d.rolling {
			handler = launch(t, secondProgram, "second, restarted", d.cfg)
		}
		handler.do("start")
		if effects := d.drain(1); len(effects) != 1 || effects[0].Name != want {
			t.Errorf("the handler got %+v, want %q", effects, want)
		}
		handler.stop()
	}
}
