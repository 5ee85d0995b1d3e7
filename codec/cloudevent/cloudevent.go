// Package cloudevent reads and writes CloudEvents 1.0, in binary mode and as structured JSON.
//
// A handler gets an event's data like any other body, and its attributes from [Read]. To publish
// an event, use cap.WithCloudEvent.
package cloudevent

import (
	"errors"
	"fmt"
	"maps"
	"net/url"
	"regexp"
	"slices"
	"time"
)

// Event is a CloudEvent. Source and ID together identify it.
type Event struct {
	ID, Source, Type            string // required
	Subject                     string
	DataContentType, DataSchema string
	Time                        time.Time
	// Extensions are the other attributes. Their names have only a to z and digits.
	Extensions map[string]string
	Data       []byte
}

// Mode is how an event is laid out in a message.
type Mode string

// In the binary modes, the body is the data, and the attributes are headers with this prefix.
const (
	BinaryKafka Mode = "ce_"
	BinaryAMQP  Mode = "cloudEvents:"
	BinaryNATS  Mode = "ce-" // the prefix of HTTP, which also suits brokers without a binding
	// Structured makes the body a JSON object with the attributes and the data.
	Structured Mode = "structured"
)

const (
	contentType    = "content-type"
	structuredJSON = "application/cloudevents+json"
	specVersion    = "specversion"
)

// fields returns the attributes that are plain strings, by name.
func (e *Event) fields() map[string]*string {
	return map[string]*string{
		"id": &e.ID, "source": &e.Source, "type": &e.Type, "subject": &e.Subject,
		"datacontenttype": &e.DataContentType, "dataschema": &e.DataSchema,
	}
}

// IsAttribute reports whether the specification defines an attribute with this name.
func IsAttribute(name string) bool {
	return new(Event).fields()[name] != nil || name == "time" || name == specVersion
}

var extensionName = regexp.MustCompile(`^[a-z0-9]+$`)

// Validate reports what the specification does not allow.
func (e Event) Validate() error {
	var errs []error
	if e.ID == "" || e.Source == "" || e.Type == "" {
		errs = append(errs, errors.New("a CloudEvent needs an ID, a Type and a Source, such as /shop/orders"))
	}
	if _, err := url.Parse(e.Source); err != nil {
		errs = append(errs, fmt.Errorf("the Source of a CloudEvent is no URI reference: %w", err))
	}
	if schema, err := url.Parse(e.DataSchema); e.DataSchema != "" && (err != nil || !schema.IsAbs()) {
		errs = append(errs, fmt.Errorf("the DataSchema %q of a CloudEvent is no absolute URI", e.DataSchema))
	}
	for _, name := range slices.Sorted(maps.Keys(e.Extensions)) {
		if !extensionName.MatchString(name) || IsAttribute(name) || name == "data" {
			errs = append(errs, fmt.Errorf("%q cannot name an extension of a CloudEvent; use a new name of a to z and digits", name))
		}
	}
	return errors.Join(errs...)
}
