package remoting

import (
	"encoding/binary"
	"fmt"
	"iter"
	"strings"
	"time"
)

const (
	magicShortTopic = 0xdaa320a7
	magicLongTopic  = 0xdaa320ab

	flagCompressed  = 1 << 0
	flagProducerIP6 = 1 << 4
	flagBrokerIP6   = 1 << 5
	flagInnerBatch  = 1 << 7
)

// Properties are a message's names and values. The byte 1 follows each name, and the byte 2 each value.
type Properties string

// IsPropertyText reports whether a text can be the name or the value of a property.
func IsPropertyText(s string) bool {
	return s != "" && strings.IndexByte(s, 1) < 0 && strings.IndexByte(s, 2) < 0
}

// AppendProperty adds a property, whose name and value satisfy IsPropertyText.
func AppendProperty(properties []byte, name, value string) []byte {
	properties = append(append(properties, name...), 1)
	return append(append(properties, value...), 2)
}

// All returns the names and values.
func (p Properties) All() iter.Seq2[string, string] {
	return func(yield func(name, value string) bool) {
		for pair := range strings.SplitSeq(string(p), "\x02") {
			if name, value, ok := strings.Cut(pair, "\x01"); ok && name != "" && !yield(name, value) {
				return
			}
		}
	}
}

// Get returns the first value with a name, or "". RocketMQ 4.9 appends the properties of a batch,
// including its id, to those of each message.
func (p Properties) Get(wanted string) string {
	for name, value := range p.All() {
		if name == wanted {
			return value
		}
	}
	return ""
}

// AppendMessage adds a message to a batch for Conn.Send. Its properties must be shorter than 32 KiB.
func AppendMessage(batch, properties, body []byte) []byte {
	batch = appendLength(batch, 22+len(body)+len(properties))
	batch = append(batch, make([]byte, 12)...) // the magic number and the checksum, which the broker sets, and user flags
	batch = append(appendLength(batch, len(body)), body...)
	batch = binary.BigEndian.AppendUint16(batch, uint16(len(properties))) //nolint:gosec // the caller has checked it
	return append(batch, properties...)
}

// Message is a message as a broker has stored it.
type Message struct {
	Offset     int64
	Stored     time.Time
	Properties Properties
	RawBody    []byte // part of the response, and perhaps compressed; see Body

	flags, checksum int64
}

func parseMessages(data []byte) (messages []Message, _ error) {
	for all := (cursor{data: data}); len(all.data) > 0; {
		var m Message
		in := cursor{data: all.take(all.number(4) - 4)}
		magic := in.number(4)
		m.checksum = in.number(4)
		in.take(8) // queue and user flags
		m.Offset = in.number(8)
		in.take(8) // position in the commit log
		m.flags = in.number(4)
		in.take(8 + m.hostBytes(flagProducerIP6)) // the producer's time and address
		m.Stored = time.UnixMilli(in.number(8))
		in.take(m.hostBytes(flagBrokerIP6) + 12) // the broker's address, retries and transaction
		m.RawBody = in.sized(4)
		if magic == magicLongTopic {
			in.sized(2)
		} else {
			in.sized(1)
		}
		m.Properties = Properties(in.sized(2))
		if in.short || m.Offset < 0 || magic != magicShortTopic && magic != magicLongTopic {
			return nil, fmt.Errorf("%w: message %d of a response is incomplete or has an unknown format", ErrMalformed, len(messages)+1)
		}
		if m.flags&flagInnerBatch != 0 {
			return nil, fmt.Errorf("%w: topics with queue.type=BatchCQ are not supported", ErrMalformed)
		}
		messages = append(messages, m)
	}
	return messages, nil
}

// hostBytes returns the size of an IP address with a port.
func (m Message) hostBytes(ip6Flag int64) int64 {
	if m.flags&ip6Flag != 0 {
		return 20
	}
	return 8
}
