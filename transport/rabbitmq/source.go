package rabbitmq

import (
	"context"
	"errors"
	"fmt"

	"github.com/capbus/gocap/transport"
)

// Declare creates the queue and bindings of a group and, for a Source with Retry, its
// retry and parking queues. An error that does not wrap transport.ErrUnavailable
// requires a change to the configuration or the broker.
func (t *Transport) Declare(ctx context.Context, src transport.Source) error {
	parts, err := t.checkedParts(src)
	if err != nil {
		return err
	}
	c, err := t.shared.consume.get(ctx)
	if err != nil {
		return err
	}
	for _, p := range parts {
		if _, err := p.declareGroup(ctx, c, p.src); err != nil {
			return err
		}
	}
	return nil
}

// VerifySource implements transport.SourceVerifier. It declares the exchanges of the source. If the source
// may keep an order, it refuses an existing queue with auto-delete, or with an x-delivery-limit below 20.
func (t *Transport) VerifySource(ctx context.Context, src transport.Source) error {
	parts, err := t.checkedParts(src)
	if err != nil {
		return err
	}
	c, err := t.shared.consume.get(ctx)
	if err != nil {
		return err
	}
	for _, p := range parts {
		if err := p.checkQueueKeepsOrdered(ctx, c, p.src); err != nil {
			return err
		}
	}
	return t.cfg.declareExchanges(ctx, c, src.Topics)
}

func (t *Transport) checkSource(src transport.Source) error {
	queue := t.cfg.queueName(src.Group)
	if src.Group == "" || len(queue) > transport.MaxTopicBytes {
		return fmt.Errorf("rabbitmq: group %q: the name of its queue must have 1 to %d bytes", src.Group, transport.MaxTopicBytes)
	}
	for _, p := range src.Topics {
		if err := transport.CheckPattern(p); err != nil {
			return fmt.Errorf("rabbitmq: group %q: %w", src.Group, err)
		}
	}
	if err := t.shared.own(queue, src.Group); err != nil {
		return err
	}
	if err := errors.Join(checkRetry(queue, src.Retry), t.cfg.checkRoutes(queue, src.Topics)); err != nil {
		return fmt.Errorf("rabbitmq: group %q: %w", src.Group, err)
	}
	return nil
}
