package wire

import (
	"encoding/hex"
	"strings"
)

// TraceID returns the trace id in the value of a header traceparent, or "".
func TraceID(traceparent string) string {
	if parts := strings.Split(traceparent, "-"); len(parts) >= 4 && IsTraceID(parts[1]) {
		return parts[1]
	}
	return ""
}

// IsTraceID reports whether text has the form of a trace id.
func IsTraceID(text string) bool {
	id, err := hex.DecodeString(text)
	return err == nil && len(id) == 16
}
