// Package recordheader keeps in headers the parts of a broker's record for which a message has no field.
// Each value begins with the message's id and a space, so that it does not apply to a message that has
// copied the headers. Names and values are a stored format.
package recordheader

import "strings"

// These are as in package transport, which this one may not import.
const (
	headerID  = "cap-msg-id"
	headerKey = "cap-key"
)

// The positions of received messages. Their transports define the values.
const (
	KafkaPosition = "cap-kafka-position"
	NATSPosition  = "cap-nats-position"
)

const (
	tombstone = "cap-tombstone"
	recordKey = "cap-record-key"
)

// Is reports whether a header belongs to this package.
func Is(name string) bool {
	return name == KafkaPosition || name == NATSPosition || name == tombstone || name == recordKey
}

// CountOthers returns the number of headers that do not belong to this package.
func CountOthers(headers map[string]string) int {
	n := 0
	for name := range headers {
		if !Is(name) {
			n++
		}
	}
	return n
}

// Set adds a header to those of a message, which must include its id.
func Set(headers map[string]string, name, value string) {
	headers[name] = headers[headerID] + " " + value
}

// Get returns what Set has recorded for this message.
func Get(headers map[string]string, name string) (string, bool) {
	if value := headers[name]; value != "" {
		if value, own := strings.CutPrefix(value, headers[headerID]+" "); own {
			return value, true
		}
	}
	return "", false
}

// Rebind keeps the headers valid in a copy that has been given another id or ordering key.
func Rebind(from, to map[string]string) {
	for name := range from {
		if !Is(name) {
			continue
		}
		delete(to, name)
		if value, own := Get(from, name); own {
			Set(to, name, value)
		}
	}
	if _, ok := Get(from, KafkaPosition); ok {
		SetKey(to, Key(from))
	}
}

// MarkTombstone records that the empty body of a message stands for a null value.
func MarkTombstone(headers map[string]string) { Set(headers, tombstone, "true") }

// IsTombstone reports whether a message is marked, and has not been given a body since.
func IsTombstone(headers map[string]string, body []byte) bool {
	value, _ := Get(headers, tombstone)
	return value == "true" && len(body) == 0
}
