package rabbitmq

import (
	"bytes"
	"encoding/binary"
	"slices"
	"strings"

	amqp091 "github.com/rabbitmq/amqp091-go"
)

// The largest frame is what client and broker agree on: Connection.Tune states what
// the broker takes.
const (
	methodFrame = 1
	tuneMethod  = 10<<16 | 30 // class, method
	tuneBytes   = 10          // class, method, channels, size of a frame
)

// tune checks whether the frame that begins is Tune, and stores its value.
func (g *guard) tune(size uint32) {
	if g.tuned || g.frame[0] != methodFrame || size < tuneBytes {
		return
	}
	p, err := g.from.Peek(tuneBytes)
	if err != nil || binary.BigEndian.Uint32(p) != tuneMethod {
		return
	}
	g.tuned = true
	if n := int(binary.BigEndian.Uint32(p[6:])); n > 0 && (g.frameMax == 0 || n < g.frameMax) {
		g.frameMax = n
	}
}

// fittingHeaders is the payload of a content header frame without what makes it
// larger than the frames that were agreed on; nil: it is not. What a sender fills
// to the last byte the broker makes larger, with x-delivery-count and x-death.
func (g *guard) fittingHeaders(payload []byte) []byte {
	over := len(payload) - (g.frameMax - frameEnds)
	if g.frameMax == 0 || over <= 0 {
		return nil
	}
	at, ok := headersAt(payload)
	if !ok {
		return nil
	}
	table, rest, ok := long(payload[at:])
	if !ok {
		return nil
	}
	cut := fitTable(table, len(table)-over)
	size := binary.BigEndian.AppendUint32(nil, uint32(len(cut))) //nolint:gosec // less than it was
	return slices.Concat(payload[:at], size, cut, rest)
}

// fitTable leaves out the largest fields, those that we or the broker write last,
// until a table has at most so many bytes.
func fitTable(b []byte, limit int) []byte {
	mark := append(append([]byte{byte(len(headerCut))}, headerCut...), 'V')
	var fields [][]byte
	size := len(mark)
	for len(b) > 0 {
		key := 1 + int(b[0])
		if key > len(b) {
			break
		}
		rest, ok := readableValue(b[key:], 0)
		if !ok {
			break
		}
		field := b[:len(b)-len(rest)]
		b = rest
		if !bytes.Equal(field, mark) {
			fields = append(fields, field)
			size += len(field)
		}
	}
	for size > limit && len(fields) > 0 {
		largest := 0
		for i, f := range fields {
			if goesBefore(f, fields[largest]) {
				largest = i
			}
		}
		size -= len(fields[largest])
		fields = slices.Delete(fields, largest, largest+1)
	}
	return append(bytes.Join(fields, nil), mark...)
}

// goesBefore reports whether field a is left out before b.
func goesBefore(a, b []byte) bool {
	if ours, others := kept(a), kept(b); ours != others {
		return others
	}
	return len(a) > len(b)
}

// kept reports whether a field is one that we or the broker write.
func kept(field []byte) bool {
	name := string(field[1 : 1+field[0]])
	return strings.HasPrefix(name, "cap-") || strings.HasPrefix(name, "x-")
}

// ownFrameMax is the largest frame that the user's settings allow; 0: any.
func ownFrameMax(cfg amqp091.Config) int { return max(0, cfg.FrameSize) }
