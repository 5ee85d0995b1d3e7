package upgrade

import (
	"encoding/json"
	"fmt"
	"slices"
	"strings"
	"testing"

	"github.com/capbus/gocap/integration/internal/harness"
	"github.com/capbus/gocap/integration/upgrade/service"
	"github.com/capbus/gocap/integration/upgrade/service/format10"
	"github.com/capbus/gocap/integration/upgrade/service/format11"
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

// testReportedUsage has one version report its running messages, busy workers and limits, and the other read them.
func testReportedUsage(t *testing.T, d *deployment, firstProgram, secondProgram string) {
	t.Helper()
	d.cfg = d.with("plain")
	d.cfg.Gated = true
	d.cfg.AtOnce = declaredWorkers
	d.cfg.Lease = testwait.Timeout // a lost lease would end the waiting calls
	first := start(t, firstProgram, "first", d.cfg)
	second := launch(t, secondProgram, "second", d.cfg)
	events := []service.Event{{Name: "running"}, {Name: "also running"}}
	first.do("publish", events...)
	var rows []string
	for _, e := range events {
		rows = append(rows, second.awaitReceived(e, operator.Scheduled).ID)
	}

	var usage format11.Usage
	testwait.Eventually(t, "the second version reads the busy workers and their rows", func() bool {
		usage = second.usage()
		return usage.Workers.Busy == len(rows) && len(usage.RunningRows) == len(rows)
	})
	harness.SameElements(t, usage.RunningRows, rows)
	harness.SameElements(t, usage.Marked, rows)
	if w := usage.Workers; w.Total != declaredWorkers || w.Limits != (operator.Limits{GlobalConcurrency: d.cfg.AtOnce}) {
		t.Errorf("the second version sums up the workers as %+v", w)
	}

	first.do("open gate")
	wantOneEffectEach(t, events, d.drain(len(events)))
	first.stop()
}

func (in *instance) usage() (u format11.Usage) {
	in.t.Helper()
	must(in.t, json.Unmarshal(in.do("usage").State, &u))
	return u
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
