package upgrade

import (
	"testing"

	"github.com/capbus/gocap/integration/upgrade/service"
	"github.com/capbus/gocap/operator"
)

// testRejections has one version tell the other's rejection from another failure, and show its text without the mark.
func testRejections(t *testing.T, d *deployment, firstProgram, secondProgram string) {
	t.Helper()
	rejected := service.Event{Name: "inbox-failed"}
	retrying := service.Event{Name: "inbox-retrying"}
	first := start(t, firstProgram, "first", d.withFaultyHandlers())
	first.do("publish", rejected, retrying)
	stored := first.awaitReceived(rejected, operator.Failed)
	first.awaitReceived(retrying, operator.Retrying)
	first.stop()

	rows := launch(t, secondProgram, "second", d.cfg).do("list").Rows
	if row := find(rows, "received", rejected.Name); !row.Rejected || row.LastError != stored.LastError {
		t.Errorf("the rejection: Rejected is %t, and the error is %q, want %q", row.Rejected, row.LastError, stored.LastError)
	}
	if row := find(rows, "received", retrying.Name); row.Rejected {
		t.Errorf("the error %q counts as a rejection", row.LastError)
	}
}

// testGivenIDs has one version, which deletes sent rows at once, keep a row that the other has stored with a given id.
func testGivenIDs(t *testing.T, d *deployment, apiProgram, workerProgram string) {
	t.Helper()
	d.cfg.DeleteSucceeded = true
	job := service.Event{Name: "job"}
	ordinary := service.Event{Name: "ordinary"}
	parts := []string{"order 7"}
	api := launch(t, apiProgram, "api", d.cfg)
	api.publishJob(job, parts)
	api.do("publish", ordinary)

	worker := start(t, workerProgram, "worker", d.cfg)
	wantOneEffectEach(t, []service.Event{job, ordinary}, d.drain(2))
	if find(worker.do("list").Rows, "published", ordinary.Name) != nil {
		t.Error("the sent row without a given id is kept")
	}
	if !worker.publishJob(job, parts).Duplicate {
		t.Error("the given id is free again")
	}
	worker.stop()
}
