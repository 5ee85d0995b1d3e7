package format10

import (
	"context"
	"fmt"
	"slices"
	"sync/atomic"

	"github.com/capbus/gocap/transport"
)

// ErrOutage is the transport's error after the command "lose broker".
var ErrOutage = fmt.Errorf("%w: injected outage", transport.ErrUnavailable)

// unreliableQueue fails every send and every check once it is down.
type unreliableQueue struct {
	transport.Transport
	transport.Declarer

	down atomic.Bool
}

func (q *unreliableQueue) Send(ctx context.Context, msgs []*transport.Message) []error {
	if q.down.Load() {
		return slices.Repeat([]error{ErrOutage}, len(msgs))
	}
	return q.Transport.Send(ctx, msgs)
}

func (q *unreliableQueue) Check(ctx context.Context) error {
	if q.down.Load() {
		return ErrOutage
	}
	return q.Transport.Check(ctx)
}
