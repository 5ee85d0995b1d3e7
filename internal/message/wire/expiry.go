package wire

import (
	"bytes"
	"strings"
	"time"
)

// HeaderExpires ends a message's lifetime. Its value is the message's id, a space and a time in RFC
// 3339. The id keeps it from applying to a message that has copied the headers.
const HeaderExpires = "cap-expires"

// Expires returns the value of HeaderExpires.
func Expires(id string, at time.Time) string { return id + " " + at.UTC().Format(time.RFC3339Nano) }

// Deadline returns the end of a message's lifetime from its stored headers. It reports false if the
// header is missing or invalid.
func Deadline(id string, encoded []byte) (time.Time, bool) {
	if !bytes.Contains(encoded, []byte(HeaderExpires)) {
		return time.Time{}, false
	}
	headers, _ := DecodeHeaders(encoded)
	text, own := strings.CutPrefix(headers[HeaderExpires], id+" ")
	at, err := time.Parse(time.RFC3339Nano, text)
	return at, own && err == nil
}
