package upgrade

import (
	"encoding/json"
	"fmt"
	"slices"
	"strings"
	"testing"

	"github.com/capbus/gocap/integration/upgrade/service"
	"github.com/capbus/gocap/integration/upgrade/service/format10"
	"github.com/capbus/gocap/internal/testkit/testwait"
	"github.com/capbus/gocap/operator"
)

// testReportedObstacles has one version report an open breaker, an unroutable topic and a broker outage.
// The other version gives each as the reason why a message waits.
func testReportedObstacles(t *testing.T, d *deployment, firstProgram, secondProgram string) {
	t.Helper()
	d.cfg = d.with(format10.Broken)
	d.cfg.Unreliable = true
	first := start(t, firstProgram, "first", d.cfg)
	second := launch(t, secondProgram, "second", d.cfg)

	failing := service.Event{Name: "failing"}
	first.do("publish", failing)
	breaker := second.awaitReason("received", failing, operator.WaitBreaker)
	if breaker.Since.IsZero() || !strings.Contains(breaker.Error, format10.ErrHandler.Error()) {
		t.Errorf("the open breaker: %+v", breaker)
	}

	unroutable := service.Event{Name: "unroutable", Key: "k"} // no instance has the keyed group
	first.do("publish", unroutable)
	second.awaitReason("published", unroutable, operator.WaitUnroutable)

	unsent := service.Event{Name: "unsent"}
	first.do("lose broker")
	first.do("publish", unsent)
	outage := second.awaitReason("published", unsent, operator.WaitBrokerDown)
	if outage.Since.IsZero() || !strings.Contains(outage.Error, format10.ErrOutage.Error()) {
		t.Errorf("the outage: %+v", outage)
	}
}

// awaitReason waits until the instance gives a reason of this kind why an event waits in a box.
func (in *instance) awaitReason(box string, e service.Event, kind operator.WaitKind) (reason operator.WaitReason) {
	in.t.Helper()
	testwait.Eventually(in.t, fmt.Sprintf("%s reads that %s waits for the reason %s", in.name, e.Name, kind), func() bool {
		row := find(in.do("list").Rows, box, e.Name)
		if row == nil {
			return false
		}
		var reasons []operator.WaitReason
		reply := in.send(service.Command{Op: "why waiting", Args: []string{box, row.ID}})
		must(in.t, json.Unmarshal(reply.State, &reasons))
		i := slices.IndexFunc(reasons, func(r operator.WaitReason) bool { return r.Kind == kind })
		if i < 0 {
			return false
		}
		reason = reasons[i]
		return true
	})
	return reason
}
