package torture

import (
	"context"
	"time"

	"github.com/capbus/gocap/transport"
)

// brokenTransport lacks one safeguard.
type brokenTransport struct {
	transport.Transport

	how string
}

func breakTransport(how string, tr transport.Transport) transport.Transport {
	return &brokenTransport{tr, how}
}

func (b *brokenTransport) Declare(ctx context.Context, src transport.Source) error {
	if d, ok := b.Transport.(transport.Declarer); ok {
		return d.Declare(ctx, src)
	}
	return nil
}

func (b *brokenTransport) Send(ctx context.Context, msgs []*transport.Message) []error {
	switch b.how {
	case lostIsStored:
		b.Transport.Send(ctx, msgs)
		return make([]error, len(msgs))
	case noConfirms:
		go func() {
			time.Sleep(50 * time.Millisecond) // a kill comes in between
			b.Transport.Send(context.WithoutCancel(ctx), msgs)
		}()
		return make([]error, len(msgs))
	}
	return b.Transport.Send(ctx, msgs)
}

func (b *brokenTransport) Receive(ctx context.Context, src transport.Source, deliver func(context.Context, []transport.Delivery)) error {
	if b.how != ackFirst {
		return b.Transport.Receive(ctx, src, deliver)
	}
	return b.Transport.Receive(ctx, src, func(ctx context.Context, batch []transport.Delivery) {
		for _, d := range batch {
			_ = d.Ack()
		}
		time.Sleep(50 * time.Millisecond) // a kill comes in between
		deliver(ctx, batch)
	})
}
