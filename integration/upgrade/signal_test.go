package upgrade

import (
	"bytes"
	"slices"
	"testing"

	"github.com/capbus/gocap/integration/upgrade/service"
	"github.com/capbus/gocap/internal/testkit/testwait"
	"github.com/capbus/gocap/operator"
	"github.com/capbus/gocap/saga/sagastate"
)

// testSignals has one version leave sagas and their signals at every stage, and the other finish them.
func testSignals(t *testing.T, d *deployment, writerProgram, readerProgram string) {
	t.Helper()
	const (
		waiting   = "purchase that waits"
		early     = "purchase with an early signal, reserve-retrying"
		unstarted = "purchase that starts after its signal"
		unsent    = "purchase with a signal in the outbox"
		aborted   = "purchase that is aborted"
	)
	approve := func(in *instance, id string) { in.do("approve purchase", service.Event{Name: id, Text: in.name}) }
	cfg := d.with("purchases")
	faulty := cfg
	faulty.Faulty = true
	writer := start(t, writerProgram, "writer", faulty)
	writer.do("start purchase", service.Event{Name: waiting}, service.Event{Name: early}, service.Event{Name: unsent}, service.Event{Name: aborted})
	approve(writer, early)
	approve(writer, unstarted)
	testwait.Eventually(t, "each saga waits for its signal or has it", func() bool {
		return !slices.ContainsFunc(writer.state().Sagas, func(s *sagastate.Saga) bool {
			return len(s.Steps[1].Calls) == 0 && !bytes.Contains(s.Data, []byte(writer.name))
		})
	})
	testwait.Eventually(t, "the signal without a saga is retried", func() bool {
		return slices.ContainsFunc(writer.do("list").Rows, func(m *operator.Message) bool {
			return m.Box == "received" && m.State == operator.Retrying && bytes.Contains(m.Body, []byte(unstarted))
		})
	})
	writer.stop()

	writer = launch(t, writerProgram, "writer", cfg) // without a running bus, these two stay pending
	approve(writer, unsent)
	writer.do("abort purchase", service.Event{Name: aborted})
	stored := writer.do("state").State
	reader := launch(t, readerProgram, "reader", cfg)
	wantState(t, stored, reader)

	approve(reader, early) // only the first signal counts
	approve(reader, waiting)
	reader.do("start")
	reader.do("start purchase", service.Event{Name: unstarted})
	byWriter := sagaEnd{sagastate.Completed, "reserve pay for writer"}
	d.wantSagas(map[string]sagaEnd{
		early: byWriter, unstarted: byWriter, unsent: byWriter,
		waiting: {sagastate.Completed, "reserve pay for reader"},
		aborted: {sagastate.Compensated, "reserve release"},
	})
	reader.stop()
}
