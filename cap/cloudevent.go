package cap

import (
	"cmp"
	"encoding/json"
	"fmt"
	"time"

	"github.com/capbus/gocap/codec/cloudevent"
	"github.com/capbus/gocap/internal/message/payload"
)

// WithCloudEvent publishes the message as the data of a CloudEvent. e needs a Source, and no Data.
// Its ID defaults to the message's, Type to the topic, Time to now, and DataContentType to
// application/json, or to application/octet-stream for other bodies.
func WithCloudEvent(e cloudevent.Event, mode cloudevent.Mode) PublishOption {
	return func(o *publishOptions) {
		if e.Data != nil {
			o.fail("WithCloudEvent: the event has Data; the published value is its data")
		}
		o.event = &e
		o.eventMode = mode
	}
}

// wrap returns the body of the message's event, and adds its headers.
func (o *publishOptions) wrap(topic, dataType string, data []byte, now time.Time) ([]byte, error) {
	e := *o.event
	e.ID = cmp.Or(e.ID, o.id.String())
	e.Type = cmp.Or(e.Type, topic)
	e.Data = data
	if e.Time.IsZero() {
		e.Time = now
	}
	if e.DataContentType == "" && json.Valid(data) {
		e.DataContentType = "application/json"
	}
	e.DataContentType = cmp.Or(e.DataContentType, "application/octet-stream")
	headers, body, err := e.Encode(o.eventMode)
	for name, value := range headers {
		err = cmp.Or(err, checkHeader(name, value))
		o.set(name, value)
	}
	if err != nil {
		return nil, fmt.Errorf("WithCloudEvent: %w", err)
	}
	if o.eventMode == cloudevent.Structured && dataType != "" {
		o.set(payload.HeaderDataType, dataType)
	}
	return body, nil
}
