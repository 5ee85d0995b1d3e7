package wire

import (
	"strings"
	"time"
)

// HeaderDelay holds for how long an outbox row was delayed, because its first try overwrites its due time.
// The value is the row's id, a space and a Go duration. It is stored, but not sent. The id keeps it from
// applying to a message that has copied it from a release that sends it.
const HeaderDelay = "gocap-delay"

// WithDelay returns the encoded headers of a row with HeaderDelay.
func WithDelay(id string, encoded []byte, delay time.Duration) []byte {
	headers, _ := DecodeHeaders(encoded)
	headers[HeaderDelay] = id + " " + delay.String()
	return EncodeHeaders(headers)
}

// Delay returns what WithDelay has stored for a row, or 0.
func Delay(id string, encoded []byte) time.Duration {
	headers, _ := DecodeHeaders(encoded)
	text, own := strings.CutPrefix(headers[HeaderDelay], id+" ")
	delay, err := time.ParseDuration(text)
	if !own || err != nil {
		return 0
	}
	return delay
}
