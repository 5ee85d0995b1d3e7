package upgrade

import (
	"encoding/json"
	"fmt"
	"slices"
	"testing"

	"github.com/capbus/gocap/integration/upgrade/service"
	"github.com/capbus/gocap/integration/upgrade/service/format2"
	"github.com/capbus/gocap/internal/testkit/testwait"
	"github.com/capbus/gocap/operator"
)

// testPausesAndAuditLog has the working tree obey the pause of a release. The last release also obeys that of the working tree.
func testPausesAndAuditLog(t *testing.T, d *deployment, oldProgram, newProgram string) {
	t.Helper()
	cfg := d.with("plain", "keyed", "coordinator") // the state lists sagas, so it needs their table
	old := start(t, oldProgram, "old", cfg)
	old.do("pause group", service.Event{Name: "plain"}, service.Event{Name: "keyed"})
	old.do("resume group", service.Event{Name: "plain"})
	if s := old.state(); len(s.Pauses) != 1 || len(s.Audit) != 3 {
		t.Fatalf("the release has stored %+v", s)
	}
	stored := old.do("state").State
	old.stop()
	current, old := launch(t, newProgram, "new", cfg), launch(t, oldProgram, "old", cfg)
	wantState(t, stored, d.readers(current, old)...)

	var events []service.Event
	// obey starts an instance while the keyed group is paused, and has another resume it.
	obey := func(in, other *instance) {
		in.do("start")
		events = append(events, service.Event{Name: in.name + " keyed", Key: "k"}, service.Event{Name: in.name + " plain"})
		in.do("publish", events[len(events)-2:]...)
		testwait.Eventually(t, in.name+" reports the pause and handles the other group", func() bool {
			instances, err := d.operator.Instances(t.Context())
			must(t, err)
			return d.effects() >= len(events)-1 && slices.ContainsFunc(instances, func(got operator.Instance) bool {
				return got.PID == in.cmd.Process.Pid && slices.Equal(got.Paused, []string{"keyed"})
			})
		})
		if n := d.effects(); n != len(events)-1 {
			t.Errorf("%s has handled a message of the paused group", in.name)
		}
		other.do("resume group", service.Event{Name: "keyed"})
		wantOneEffectEach(t, events, d.drain(len(events)))
		in.do("stop")
	}
	if !d.rolling {
		obey(current, current)
		return
	}
	obey(current, old)
	current.do("pause group", service.Event{Name: "keyed"})
	obey(old, current)
	if s := old.state(); len(s.Audit) != 6 {
		t.Errorf("the release lists these entries of both versions: %+v", s.Audit)
	}
	wantState(t, old.do("state").State, current)
}

func (in *instance) state() (s format2.State) {
	in.t.Helper()
	must(in.t, json.Unmarshal(in.do("state").State, &s))
	return s
}

// wantState checks that the instances report all that the release has reported.
func wantState(t *testing.T, released json.RawMessage, readers ...*instance) {
	t.Helper()
	wantReply(t, "state", released, readers...)
}

// wantReply checks that the instances' replies to a command contain all of an earlier reply.
func wantReply(t *testing.T, op string, earlier json.RawMessage, readers ...*instance) {
	t.Helper()
	want := map[string]string{}
	flatten(want, "", earlier)
	for _, in := range readers {
		got := map[string]string{}
		flatten(got, "", in.do(op).State)
		for path, value := range want {
			if got[path] != value {
				t.Errorf("%s reads %s as %s, want %s", in.name, path, got[path], value)
			}
		}
	}
}

// flatten stores each scalar of a JSON value, and each array's length, under its path.
// Unlike decoding into today's types, this keeps a field that has been renamed since.
func flatten(into map[string]string, path string, value json.RawMessage) {
	var object map[string]json.RawMessage
	var array []json.RawMessage
	switch {
	case json.Unmarshal(value, &array) == nil:
		into[path] = fmt.Sprint(len(array), " elements")
		for i, element := range array {
			flatten(into, fmt.Sprint(path, "/", i), element)
		}
	case json.Unmarshal(value, &object) == nil:
		for name, field := range object {
			flatten(into, path+"/"+name, field)
		}
	default:
		into[path] = string(value)
	}
}
