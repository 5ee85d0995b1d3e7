package memqueue

import (
	"errors"
	"fmt"

	"github.com/capbus/gocap/transport"
)

var (
	errDisconnected = fmt.Errorf("memqueue: disconnected: %w", transport.ErrUnavailable)
	// errNotConfirmed is an unknown outcome: none of the contract's errors.
	errNotConfirmed = errors.New("memqueue: not confirmed within the confirm timeout")
	// errNotInFlight is returned by a late Ack or Nack.
	errNotInFlight = errors.New("memqueue: the delivery was requeued because its receiver ended or was disconnected")
)

func errUnroutable(topic string) error {
	return fmt.Errorf("memqueue: topic %q: %w", topic, transport.ErrUnroutable)
}

// errBusy costs no attempt, or a backlog behind slow handlers would fail permanently.
func errBusy(group string) error {
	return fmt.Errorf("memqueue: group %q has not acked within the confirm timeout: %w", group, transport.ErrBusy)
}

func errLeft(group string) error {
	return fmt.Errorf("memqueue: group %q has no receiver any more: %w", group, transport.ErrUnavailable)
}

func errInvalid(err error) error {
	return fmt.Errorf("memqueue: %w: %w: %w", transport.ErrRejected, transport.ErrPermanent, err)
}
