package cap

import (
	"reflect"

	"github.com/capbus/gocap/internal/recordheader"
	"github.com/capbus/gocap/internal/wire"
)

// WithTombstone publishes a Kafka record with a null value, which deletes its key from a compacted topic.
// The published value must be nil, zero or an empty slice. Other transports send an empty body, which
// IsTombstone still recognizes.
//
// A tombstone is never encrypted, so it fails in a subscriber with encryption.RefusePlaintext. Release 0.6.0
// and earlier send an empty value instead, so first upgrade all instances that share the outbox.
func WithTombstone() PublishOption {
	return func(o *publishOptions) { o.tombstone = true }
}

// IsTombstone reports whether a received message is a Kafka record with a null value. On other
// transports, it reports whether the message was published with WithTombstone.
func IsTombstone(m *Message) bool { return m != nil && recordheader.IsTombstone(m.Headers, m.Body) }

// tombstoneBody returns what a tombstone publishes in place of msg. It refuses to discard content.
func (o *publishOptions) tombstoneBody(msg any) wire.Raw {
	if v := reflect.ValueOf(msg); v.IsValid() && !v.IsZero() && (v.Kind() != reflect.Slice || v.Len() > 0) {
		o.fail("WithTombstone: a tombstone has no body, but the %T is not empty; publish nil", msg)
	}
	if o.event != nil {
		o.fail("WithTombstone and WithCloudEvent exclude each other")
	}
	return wire.Raw{Body: []byte{}}
}
