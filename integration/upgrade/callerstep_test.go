package upgrade

import (
	"strings"
	"testing"

	"github.com/capbus/gocap/integration/upgrade/service"
	"github.com/capbus/gocap/integration/upgrade/service/format14"
	"github.com/capbus/gocap/internal/testkit/testwait"
	"github.com/capbus/gocap/operator"
	"github.com/capbus/gocap/saga/sagastate"
)

// testCallersStepRollout has the release take part in sagas whose first step has no action, and repair them
// while their coordinator is rolled back.
func testCallersStepRollout(t *testing.T, d *deployment, oldProgram, newProgram string) {
	t.Helper()
	const (
		charged = "order"
		refused = "order, refused"
		retried = "order, refused, reject-failed"
		aborted = "order, charge-retrying"
	)
	rejected := sagaEnd{sagastate.Compensated, "reject"}
	ends := map[string]sagaEnd{charged: {sagastate.Completed, "charge"}, refused: rejected, retried: rejected, aborted: rejected}
	faulty := d.with("order participants")
	faulty.Faulty = true
	participants := start(t, oldProgram, "old participants", faulty)
	coordinator := start(t, newProgram, "new coordinator", d.with("orders"))
	for id := range ends {
		coordinator.do("start order", service.Event{Name: id})
	}
	for id, status := range map[string]sagastate.Status{charged: sagastate.Completed, refused: sagastate.Compensated, retried: sagastate.NeedsAttention} {
		testwait.Eventually(t, id+" is "+string(status), func() bool {
			s, err := d.operator.Saga(t.Context(), format14.SagaName, id)
			must(t, err)
			return s.Status == status
		})
	}
	coordinator.stop()
	participants.stop()

	old := launch(t, oldProgram, "old coordinator", d.with("orders"))
	if refusal := old.exchange(service.Command{Op: "start"}).Error; !strings.Contains(refusal, "Action is required") {
		t.Fatalf("the release must refuse to coordinate such sagas, but its start gives %q", refusal)
	}
	old.do("retry order", service.Event{Name: retried})
	old.do("abort order", service.Event{Name: aborted})

	participants = start(t, oldProgram, "old participants", d.with("order participants"))
	coordinator = start(t, newProgram, "new coordinator", d.with("orders"))
	d.wantSagas(ends)

	// The release's markers must recognize each compensation again, although they have never seen its action.
	res, err := d.operator.Replay(t.Context(), operator.Filter{Box: operator.Received, Topic: "order.reject"}, operator.Bulk{ConfirmReplay: true})
	if err != nil || res.Done < 3 {
		t.Fatalf("replay: %+v, %v", res, err)
	}
	d.wantSagas(ends)
	coordinator.stop()
	participants.stop()
}
