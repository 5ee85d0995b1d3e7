package cap

import (
	"reflect"

	"github.com/capbus/gocap/internal/message/recordheader"
	"github.com/capbus/gocap/internal/message/wire"
)

// WithTombstone publishes a Kafka record with a null value, which deletes its key from a compacted topic.
// The published value must be nil, zero or an empty slice. Other transports send an empty body, which
// IsTombstone still recognizes. Topic.Key does not apply, so add WithKey or WithBinaryKey.
//
// A tombstone is never encrypted; on an encrypted topic, a header authenticates it.
func WithTombstone() PublishOption {
	return func(o *publishOptions) { o.tombstone = true }
}

// IsTombstone reports whether a received message is a Kafka record with a null value. On other
// transports, it reports whether the message was published with WithTombstone.
func IsTombstone(m *Message) bool { return m != nil && recordheader.IsTombstone(m.Headers, m.Body) }

// tombstoneBody returns what a tombstone publishes in place of msg. It refuses to discard content.
func (o *publishOptions) tombstoneBody(msg any) wire.Raw {
	if hasContent(msg) {
		o.fail("WithTombstone: a tombstone has no body, but the %T is not empty; publish nil or a zero value, and name the key with WithKey", msg)
	}
	if o.event != nil {
		o.fail("WithTombstone and WithCloudEvent exclude each other")
	}
	return wire.Raw{Body: []byte{}}
}

func hasContent(msg any) bool {
	v := reflect.ValueOf(msg)
	return v.IsValid() && !v.IsZero() && (v.Kind() != reflect.Slice || v.Len() > 0)
}

func includesTombstone(opts []PublishOption) bool {
	var o publishOptions
	for _, opt := range opts {
		if opt != nil {
			opt(&o)
		}
	}
	return o.tombstone
}

// requireTombstoneKey is the last option of a tombstone whose Topic has a Key.
func requireTombstoneKey(o *publishOptions) {
	if o.key == "" && o.binaryKey == nil && !o.noKey {
		o.fail("WithTombstone: Topic.Key cannot derive a key from an empty value; add WithKey or WithBinaryKey")
	}
}
