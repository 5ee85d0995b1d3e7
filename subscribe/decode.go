package subscribe

import (
	"errors"
	"fmt"
	"reflect"

	"github.com/capbus/gocap/codec/cloudevent"
	"github.com/capbus/gocap/internal/wire"
	"github.com/capbus/gocap/transport"
)

// decoder turns the bodies of a subscription into the values that its handler takes.
type decoder struct {
	codec    transport.Codec
	shape    *shape // nil unless the handler takes a struct that one of our JSON codecs fills
	maxBody  int
	validate bool
	warn     func(problem string)
}

// decode returns the value that a handler of T takes. T = *transport.Message is
// the message itself, a copy of it.
func decode[T any](d *decoder, m *transport.Message) (T, error) {
	var v T
	if raw, ok := any(&v).(**transport.Message); ok {
		*raw = m.Clone()
		return v, nil
	}
	err := d.fill(m, m.Body, &v)
	if errors.Is(err, wire.ErrExpandsTooFar) {
		return v, Reject(fmt.Errorf("body expands to more than %d bytes; raise Options.MaxReceivedBodySize and retry the message", d.maxBody))
	}
	if err != nil {
		return v, Undecodable(fmt.Errorf("body cannot be decoded as %s: %w", reflect.TypeFor[T](), err))
	}
	if d.validate {
		if err := wire.Validate(v); err != nil {
			return v, Undecodable(fmt.Errorf("message is not a valid %s: %w", reflect.TypeFor[T](), err))
		}
	}
	return v, nil
}

// fill decodes a body into the pointer v. It opens gzip and an event's envelope only for a handler
// that cannot take them as they are.
func (d *decoder) fill(m *transport.Message, body []byte, v any) error {
	err := d.fillFromEnvelope(m, body, v)
	if err == nil || !wire.IsGzip(body) {
		return err
	}
	if body, err = wire.Gunzip(body, d.maxBody); err != nil {
		return fmt.Errorf("gzip: %w", err)
	}
	return d.fillFromEnvelope(m, body, v)
}

func (d *decoder) fillFromEnvelope(m *transport.Message, body []byte, v any) error {
	readEvent := func() (cloudevent.Event, bool) { return cloudevent.Read(&transport.Message{Body: body}) }
	if d.shape == nil {
		err := d.fillFrom(body, v)
		if err == nil {
			return nil
		}
		if event, ok := readEvent(); ok {
			return d.fillFrom(event.Data, v)
		}
		return err
	}
	if event, ok := readEvent(); ok && d.shape.takesData(m, body, event.Data, d.warn) {
		return d.fillFrom(event.Data, v)
	}
	if err := d.shape.checkMassTransit(body); err != nil {
		return err
	}
	return d.fillFrom(body, v)
}

func (d *decoder) fillFrom(body []byte, v any) error {
	target := reflect.ValueOf(v).Elem()
	target.SetZero() // an earlier try may have filled a part
	if err := d.codec.Decode(body, v); err != nil || d.shape == nil {
		return err
	}
	switch filled := reflect.Indirect(target); {
	case !filled.IsValid() || !filled.IsZero(): // a nil pointer shows the handler that the body is null
	case isNull(body) && d.validate:
		return errors.New("it is empty or null")
	case isNull(body):
		d.warn("an empty body is handled as a struct without values; take a pointer, or set Options.ValidateMessages to fail such messages")
	case d.shape.missesAll(body):
		d.warn("no field of a body matches the handler's struct; check the message type, its json tags and the codec")
	}
	return nil
}
