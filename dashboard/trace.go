package dashboard

import (
	"fmt"
	"net/url"
	"strings"

	"github.com/capbus/gocap/internal/message/wire"
)

const traceIDPlaceholder = "{trace_id}"

func validateTraceURL(template string) error {
	u, err := url.Parse(strings.ReplaceAll(template, traceIDPlaceholder, "0"))
	if template != "" && (err != nil || !strings.Contains(template, traceIDPlaceholder) || u.Scheme != "http" && u.Scheme != "https") {
		return fmt.Errorf("the trace URL %q must start with http:// or https:// and contain %s", template, traceIDPlaceholder)
	}
	return nil
}

type trace struct{ ID, URL string }

// Trace returns the trace that a header traceparent names, or nil.
func (v view[T]) Trace(traceparent string) *trace {
	if id := wire.TraceID(traceparent); id != "" {
		return &trace{id, strings.ReplaceAll(v.traceURL, traceIDPlaceholder, id)}
	}
	return nil
}
