package upgrade

import (
	"testing"

	"github.com/capbus/gocap/cap"
	"github.com/capbus/gocap/integration/upgrade/service"
	"github.com/capbus/gocap/internal/testkit/testwait"
	"github.com/capbus/gocap/operator"
)

// testEditedRow has one version handle a foreign message that the other has edited, and recognize a
// redelivery of its original body.
func testEditedRow(t *testing.T, d *deployment, editorProgram, handlerProgram string) {
	t.Helper()
	original := service.Command{Op: "send foreign", Args: []string{"plain.event"}, Events: []service.Event{{Name: "inbox-failed"}}}
	corrected := []service.Event{{Name: "corrected"}}
	cfg := d.cfg
	cfg.Faulty = true
	editor := start(t, editorProgram, "editor", cfg)
	editor.send(original)
	row := editor.awaitReceived(original.Events[0], operator.Failed)
	editor.do("stop")
	editor.send(service.Command{Op: "edit", Args: []string{row.ID}, Events: corrected})

	handler := start(t, handlerProgram, "handler", d.cfg)
	handler.send(original)
	wantOneEffectEach(t, corrected, d.drain(1))
	if rows := handler.do("list").Rows; len(rows) != 1 {
		t.Errorf("the redelivery was not dropped:\n%s", describe(rows))
	}
	handler.stop()
}

// testDerivedIDs runs the same messages in both versions, as after a restore. What the second publishes must be duplicates.
func testDerivedIDs(t *testing.T, d *deployment, oldProgram, newProgram string) {
	t.Helper()
	id := cap.NewID()
	events := []service.Event{{Name: "ours"}, {Name: "foreign"}}
	for _, program := range []string{oldProgram, newProgram} {
		in := start(t, program, "instance", d.with("plain", "deriving"))
		in.send(service.Command{Op: "publish cause", Args: []string{id}, Events: events[:1]})
		in.send(service.Command{Op: "send foreign", Args: []string{"cause"}, Events: events[1:]})
		testwait.Eventually(t, "the handler has published", func() bool {
			return d.count(d.db.Table("cap_published").Where("name = 'plain.event'")) == len(events)
		})
		wantOneEffectEach(t, events, d.drain(len(events)))
		in.stop()
		must(t, d.db.Exec("DELETE FROM cap_published").Error)
		must(t, d.db.Exec("DELETE FROM cap_received WHERE group_name = 'deriving'").Error)
	}
}
