package subscribe

import (
	"context"
	"fmt"

	"github.com/capbus/gocap/internal/message/payload"
	"github.com/capbus/gocap/internal/message/recordheader"
	"github.com/capbus/gocap/internal/message/wire"
	"github.com/capbus/gocap/transport"
)

// MaxConcurrency is the largest number of workers of a group.
const MaxConcurrency = 100_000

// limited rejects oversized messages before middleware and decoding. The message is stored
// or parked whole, so that it can be retried with a higher limit.
func (c *routeBuilder) limited(next Handler) Handler {
	const remedy = "at most %d are allowed; raise Options.%s and retry the message"
	return HandlerFunc(func(ctx context.Context, m *transport.Message) error {
		switch {
		case c.MaxBodySize > 0 && len(m.Body) > c.MaxBodySize:
			return Reject(fmt.Errorf("body has %d bytes; "+remedy, len(m.Body), c.MaxBodySize, "MaxReceivedBodySize"))
		case c.MaxHeaders > 0 && len(m.Headers) > c.MaxHeaders && recordheader.CountOthers(m.Headers) > c.MaxHeaders:
			return Reject(fmt.Errorf("message has %d headers; "+remedy, recordheader.CountOthers(m.Headers), c.MaxHeaders, "MaxReceivedHeaders"))
		case wire.IsGzip(m.Body):
			ctx = payload.ContextWithLimit(ctx, c.MaxBodySize)
		}
		return next.Handle(ctx, m)
	})
}
