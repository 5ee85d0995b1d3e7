package subscribe

import (
	"errors"
	"fmt"
	"reflect"

	"github.com/capbus/gocap/internal/consumer/attempt"
	"github.com/capbus/gocap/internal/message/payload"
	"github.com/capbus/gocap/internal/message/wire"
	"github.com/capbus/gocap/transport"
)

// decoder turns the bodies of a subscription into the values that its handler takes.
type decoder struct {
	*payload.Decoder

	maxBody  int
	validate bool
}

// decodeFailure marks an error as that of an undecodable body, which fails permanently, unless the application's codec or
// Validate method has asked for a retry.
func decodeFailure(err error) error {
	if attempt.AsksForRetry(err) {
		return err
	}
	return Undecodable(err)
}

// decode returns the value that a handler of T takes. T = *transport.Message is
// the message itself, a copy of it.
func decode[T any](d *decoder, m *transport.Message) (T, error) {
	var v T
	if raw, ok := any(&v).(**transport.Message); ok {
		*raw = m.Clone()
		return v, nil
	}
	err := d.Decode(m, d.maxBody, &v)
	if errors.Is(err, wire.ErrExpandsTooFar) {
		return v, Reject(err)
	}
	if err != nil {
		return v, decodeFailure(fmt.Errorf("body cannot be decoded as %s: %w", reflect.TypeFor[T](), err))
	}
	if d.validate {
		if err := wire.Validate(v); err != nil {
			return v, decodeFailure(fmt.Errorf("message is not a valid %s: %w", reflect.TypeFor[T](), err))
		}
	}
	return v, nil
}
