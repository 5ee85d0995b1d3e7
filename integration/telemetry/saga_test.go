package telemetry

import (
	"context"
	"testing"
	"testing/synctest"
	"time"

	"go.opentelemetry.io/otel/trace"

	"github.com/capbus/gocap/cap"
	"github.com/capbus/gocap/cap/capotel"
	"github.com/capbus/gocap/saga"
)

func checkout() saga.Definition[int] {
	same := func(n int) int { return n }
	return saga.Definition[int]{Name: "checkout", Steps: []saga.Step[int]{
		{Name: "stock", Action: saga.Send("reserve", same)},
		{Name: "payment", Action: saga.Send("charge", same), Compensate: saga.Send("refund", same), WithPrevious: true, Timeout: time.Second},
	}}
}

// The saga starts outside a span with parallel steps, times out and is retried by an operator.
func TestOneTraceCoversASaga(t *testing.T) {
	t.Parallel()
	synctest.Test(t, func(t *testing.T) {
		s := start(t, options(checkout().Coordinator(), saga.Participant("reserve", succeed),
			saga.Participant("charge", func(context.Context, int) error { time.Sleep(10 * time.Second); return nil }),
			saga.Participant("refund", func(context.Context, int) error { return saga.Refuse("closed") }),
		), capotel.Config{})
		_, err := checkout().Start(t.Context(), s.Bus, cap.NoTx, "1", 1)
		must(t, err)
		time.Sleep(time.Minute)
		s.wantMetrics(t, map[string]float64{"gocap_sagas_stuck gocap_state=\"attention\"": 1})
		op, err := s.Operator()
		must(t, err)
		_, err = op.RetrySaga(t.Context(), "checkout", "1")
		must(t, err)
		time.Sleep(time.Minute)

		s.spans(t, "process refund", 2)
		traces := map[trace.TraceID][]string{}
		for _, span := range s.recorder.Ended() {
			if id := span.SpanContext().TraceID(); span.Name() != "startup" {
				traces[id] = append(traces[id], span.Name())
			}
		}
		if len(traces) != 1 {
			t.Errorf("traces: %q", traces)
		}
	})
}
