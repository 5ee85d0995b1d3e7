package telemetry

import (
	"testing"
	"testing/synctest"
	"time"

	"go.opentelemetry.io/otel/trace"

	"github.com/capbus/gocap/cap"
	"github.com/capbus/gocap/cap/capotel"
	"github.com/capbus/gocap/subscribe"
)

func TestEachOccurrenceStartsATrace(t *testing.T) {
	t.Parallel()
	synctest.Test(t, func(t *testing.T) {
		opts := options(subscribe.To("job", succeed))
		opts.Schedules = []cap.Schedule{{Name: "job", Every: time.Minute, Topic: "job", Payload: 1}}
		must(t, start(t, opts, capotel.Config{}).Stop(t.Context()))
		time.Sleep(90 * time.Second)
		s := start(t, opts, capotel.Config{}) // Start itself publishes the missed occurrence
		time.Sleep(2 * time.Minute)

		roots := map[trace.TraceID]bool{}
		for _, span := range s.spans(t, "create job", 3) {
			roots[span.SpanContext().TraceID()] = !span.Parent().IsValid()
		}
		for i, span := range s.spans(t, "process job", 3) {
			id := span.SpanContext().TraceID()
			if !roots[id] {
				t.Errorf("occurrence %d has no trace of its own", i)
			}
			delete(roots, id)
		}
	})
}

func TestTimerContinuesTheTraceOfItsLastUpdate(t *testing.T) {
	t.Parallel()
	synctest.Test(t, func(t *testing.T) {
		opts := options(subscribe.To("remind", succeed))
		opts.Timers = true
		s := start(t, opts, capotel.Config{})
		for range 2 {
			ctx, span := s.tracer.Start(t.Context(), "request")
			must(t, s.Publish(ctx, cap.NoTx, "remind", 1, cap.WithTimer("cart"), cap.WithDelay(time.Second)))
			span.End()
		}
		time.Sleep(time.Minute)
		if s.spans(t, "process remind", 1)[0].SpanContext().TraceID() != s.spans(t, "request", 2)[1].SpanContext().TraceID() {
			t.Error("the handler is not in the trace of the second request")
		}
	})
}
