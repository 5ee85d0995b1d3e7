package wmadapter

import (
	"errors"
	"fmt"

	"github.com/capbus/gocap/transport"
)

var (
	errClosed       = fmt.Errorf("wmadapter: the transport is closed: %w", transport.ErrUnavailable)
	errNotPublished = errors.New("wmadapter: Publish did not return within Config.SendTimeout")
	// errNotInFlight is returned by a late Ack or Nack.
	errNotInFlight = errors.New("wmadapter: the message will be redelivered because its receiver ended or its ack deadline expired")
	errEnded       = errors.New("the subscription closed unexpectedly")
	errTimeout     = errors.New("the call did not return in time")
	errExited      = errors.New("the call exited its goroutine (runtime.Goexit)")
)

// panicError is a panic of foreign code.
type panicError struct {
	value any
	stack []byte
}

func (e *panicError) Error() string { return fmt.Sprintf("panicked: %v\n%s", e.value, e.stack) }

func unavailable(err error) error {
	if errors.Is(err, transport.ErrUnavailable) {
		return err
	}
	return fmt.Errorf("wmadapter: %w: %w", transport.ErrUnavailable, err)
}

// refused rejects a message permanently.
func refused(err error) error {
	return fmt.Errorf("wmadapter: %w: %w: %w", transport.ErrRejected, transport.ErrPermanent, err)
}
