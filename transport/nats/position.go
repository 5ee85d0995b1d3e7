package nats

import (
	"fmt"
	"time"

	"github.com/capbus/gocap/internal/message/recordheader"
	"github.com/capbus/gocap/transport"
)

// positionFormat has the stream, sequence and Unix nanoseconds. It is a stored format.
const positionFormat = "%s %d %d"

// Position says where and when JetStream stored a message.
type Position struct {
	Stream   string
	Sequence uint64 // in the stream
	Time     time.Time
}

// PositionOf returns the position of a received message, which is the same in every attempt. It reports
// false if the message came through another transport, or was stored without its position.
func PositionOf(m *transport.Message) (Position, bool) {
	if m == nil {
		return Position{}, false
	}
	text, _ := recordheader.Get(m.Headers, recordheader.NATSPosition)
	var p Position
	var nanos int64
	if _, err := fmt.Sscanf(text, positionFormat, &p.Stream, &p.Sequence, &nanos); err != nil {
		return Position{}, false
	}
	p.Time = time.Unix(0, nanos)
	return p, true
}
