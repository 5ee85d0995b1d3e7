package service

import (
	"context"
	"errors"
	"time"

	"github.com/capbus/gocap/subscribe"
	"github.com/capbus/gocap/transport"
)

var errInjected = errors.New("injected fault")

// handlerFault keeps an event in the inbox state that it is named after.
func handlerFault(ctx context.Context, e Event) error {
	switch e.Name {
	case "inbox-retrying", "key-1":
		return errInjected
	case "inbox-failed":
		return subscribe.Reject(errInjected)
	case "inbox-panicking":
		panic(errInjected)
	case "inbox-snoozed":
		return subscribe.Snooze(time.Second)
	case "inbox-in-flight":
		<-ctx.Done()
		return ctx.Err()
	}
	return nil
}

// faultyQueue keeps an event in the outbox state that it is named after.
type faultyQueue struct {
	transport.Transport
	transport.Declarer
}

func (q faultyQueue) Send(ctx context.Context, msgs []*transport.Message) []error {
	errs := make([]error, len(msgs))
	for i, m := range msgs {
		switch m.Headers["name"] {
		case "outbox-retrying":
			errs[i] = transport.ErrRejected
		case "outbox-failed":
			errs[i] = errors.Join(transport.ErrRejected, transport.ErrPermanent)
		case "outbox-unroutable":
			errs[i] = transport.ErrUnroutable
		case "outbox-delayed":
			errs[i] = transport.ErrBusy // in case it falls due before the upgrade
		case "outbox-in-flight":
			<-ctx.Done()
			errs[i] = transport.ErrUnavailable
		default:
			errs[i] = q.Transport.Send(ctx, msgs[i:i+1])[0]
		}
	}
	return errs
}
