package upgrade

import (
	"encoding/json"
	"fmt"
	"strings"
	"testing"

	"github.com/capbus/gocap/cap"
	"github.com/capbus/gocap/integration/upgrade/service"
	"github.com/capbus/gocap/integration/upgrade/service/format11"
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

// testUniqueJobs has one version publish jobs with the ids of cap.IDFor. For the other version they are duplicates
// in the outbox, and in the inbox once the outbox has deleted them.
func testUniqueJobs(t *testing.T, d *deployment, firstProgram, secondProgram string) {
	t.Helper()
	jobs := [][]string{{"order 7"}, {"ab", "c"}, {"a", "bc"}, {"a\x00bc"}, {`R&D <"é">`, strings.Repeat("long ", 100)}}
	var events []service.Event
	var ids []string
	first := start(t, firstProgram, "first", d.cfg)
	for i, parts := range jobs {
		events = append(events, service.Event{Name: fmt.Sprint("job-", i)})
		ids = append(ids, first.publishJob(events[i], parts).ID)
	}
	wantOneEffectEach(t, events, d.drain(len(events)))
	first.stop()

	second := start(t, secondProgram, "second", d.cfg)
	publishAgain := func(inOutbox bool) {
		for i, parts := range jobs {
			want := format11.Job{ID: ids[i], Duplicate: inOutbox}
			if got := second.publishJob(events[i], parts); got != want {
				t.Errorf("publishing %q again: %+v, want %+v", parts, got, want)
			}
		}
		wantOneEffectEach(t, events, d.drain(len(events)))
	}
	publishAgain(true)
	if res, err := d.operator.Delete(t.Context(), operator.Published, ids...); err != nil || res.Done != len(ids) {
		t.Fatalf("delete: %+v, %v", res, err)
	}
	publishAgain(false)
	second.stop()
}

// testUniqueJobOfAnotherProcess has one version send a row with a given id that the other has stored.
func testUniqueJobOfAnotherProcess(t *testing.T, d *deployment, apiProgram, workerProgram string) {
	t.Helper()
	worker := start(t, workerProgram, "worker", d.cfg)
	event := service.Event{Name: "job"}
	launch(t, apiProgram, "api", d.cfg).publishJob(event, []string{"order 7"})
	wantOneEffectEach(t, []service.Event{event}, d.drain(1))
	worker.stop()
}

func (in *instance) publishJob(e service.Event, parts []string) (job format11.Job) {
	in.t.Helper()
	reply := in.send(service.Command{Op: "publish job", Events: []service.Event{e}, Args: parts})
	must(in.t, json.Unmarshal(reply.State, &job))
	return job
}
