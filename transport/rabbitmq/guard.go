package rabbitmq

import (
	"bufio"
	"bytes"
	"encoding/binary"
	"io"
	"net"
	"slices"
)

// amqp091 closes the connection on headers beyond these limits. The broker accepts them,
// and would redeliver the message to every consumer in turn.
const (
	maxFieldDepth = 32
	maxFields     = 8192
)

// headerCut is in the headers of a message of which some are left out, because
// they cannot be read.
const headerCut = "cap-headers-cut"

// guard filters the stream from the broker. It drops headers that are too deeply nested,
// too many or too large for amqp091.
type guard struct {
	net.Conn

	frameMax int // the largest frame; 0: any
	tuned    bool

	from  *bufio.Reader
	pass  int    // bytes of the frame that are still to be passed on
	out   []byte // to be passed on first, of frame
	frame []byte
}

// newGuard makes the way for a client that takes frames of at most so many bytes; 0:
// as many as the broker says.
func newGuard(c net.Conn, frameMax int) *guard {
	return &guard{Conn: c, frameMax: frameMax, from: bufio.NewReaderSize(c, 64<<10)}
}

// The parts of a frame, and of a content header frame's payload.
const (
	frameHead   = 7 // type, channel, size
	headerFrame = 2
	contentHead = 14 // class, weight, size of the body, flags
	// maxGuarded is more than any frame has: the size comes from outside.
	maxGuarded = 16 << 20

	flagContentType     = 1 << 15
	flagContentEncoding = 1 << 14
	flagHeaders         = 1 << 13
)

func (g *guard) Read(p []byte) (int, error) {
	for len(g.out) == 0 {
		if g.pass > 0 {
			n, err := g.from.Read(p[:min(len(p), g.pass)])
			g.pass -= n
			return n, err
		}
		if err := g.next(); err != nil {
			return 0, err
		}
	}
	n := copy(p, g.out)
	g.out = g.out[n:]
	return n, nil
}

// next begins a frame.
func (g *guard) next() error {
	g.frame = append(g.frame[:0], make([]byte, frameHead)...)
	if _, err := io.ReadFull(g.from, g.frame); err != nil {
		return err
	}
	size := binary.BigEndian.Uint32(g.frame[3:])
	g.tune(size)
	if g.frame[0] != headerFrame || size > maxGuarded {
		g.out = g.frame
		g.pass = int(size) + 1 // the last byte is its end
		return nil
	}
	g.frame = append(g.frame, make([]byte, int(size)+1)...)
	payload := g.frame[frameHead:]
	if _, err := io.ReadFull(g.from, payload); err != nil {
		return err
	}
	end := payload[size]
	cut := readableHeaders(payload[:size])
	if fit := g.fittingHeaders(present(cut, payload[:size])); fit != nil {
		cut = fit
	}
	if cut != nil {
		g.frame = append(append(g.frame[:frameHead], cut...), end)
		binary.BigEndian.PutUint32(g.frame[3:], uint32(len(cut))) //nolint:gosec // hardly larger than it was
	}
	g.out = g.frame
	return nil
}

// present is a, or b where there is no a.
func present(a, b []byte) []byte {
	if a != nil {
		return a
	}
	return b
}

// headersAt is where the table of headers is in the payload of a content header
// frame; false: it has none.
func headersAt(payload []byte) (at int, ok bool) {
	if len(payload) < contentHead {
		return 0, false
	}
	flags := binary.BigEndian.Uint16(payload[contentHead-2:])
	if flags&flagHeaders == 0 {
		return 0, false
	}
	at = contentHead
	for _, flag := range []uint16{flagContentType, flagContentEncoding} {
		if flags&flag != 0 && at < len(payload) {
			at += 1 + int(payload[at])
		}
	}
	return at, at <= len(payload)
}

// readableHeaders is the payload of a content header frame as the client can read
// it; nil: it can, as it is.
func readableHeaders(payload []byte) []byte {
	at, ok := headersAt(payload)
	if !ok {
		return nil
	}
	table, rest, ok := long(payload[at:])
	if n, readable := readableTable(table, 0); !ok || readable && n <= maxFields {
		return nil
	}
	cut := cutTable(table)
	size := binary.BigEndian.AppendUint32(nil, uint32(len(cut))) //nolint:gosec // hardly more than it was
	return slices.Concat(payload[:at], size, cut, rest)
}

// long takes what has its length before it.
func long(b []byte) (value, rest []byte, ok bool) {
	if len(b) < 4 {
		return nil, nil, false
	}
	n := binary.BigEndian.Uint32(b)
	if uint64(n) > uint64(len(b)-4) { //nolint:gosec // at least 0
		return nil, nil, false
	}
	return b[4 : 4+n], b[4+n:], true
}

// readableTable counts the fields of a table; not ok: the client cannot read it.
func readableTable(b []byte, depth int) (fields int, ok bool) {
	for len(b) > 0 {
		key := 1 + int(b[0])
		if key > len(b) {
			return 0, false
		}
		if b, ok = readableValue(b[key:], depth); !ok {
			return 0, false
		}
		fields++
	}
	return fields, depth <= maxFieldDepth
}

// readableValue returns what follows the value.
func readableValue(b []byte, depth int) (rest []byte, ok bool) {
	if len(b) == 0 {
		return nil, false
	}
	kind, b := b[0], b[1:]
	size := 0
	switch kind {
	case 'S', 'x':
		_, rest, ok = long(b)
		return rest, ok
	case 'F':
		var inner []byte
		if inner, rest, ok = long(b); !ok || depth >= maxFieldDepth {
			return nil, false
		}
		n, ok := readableTable(inner, depth+1)
		return rest, ok && n <= maxFields
	case 'A':
		var inner []byte
		if inner, rest, ok = long(b); !ok || depth >= maxFieldDepth {
			return nil, false
		}
		n := 0
		for ; len(inner) > 0; n++ {
			if inner, ok = readableValue(inner, depth+1); !ok {
				return nil, false
			}
		}
		return rest, n <= maxFields
	case 't', 'b', 'B':
		size = 1
	case 's', 'u':
		size = 2
	case 'I', 'i', 'f':
		size = 4
	case 'D':
		size = 5
	case 'l', 'd', 'T':
		size = 8
	case 'V':
	default:
		return nil, false
	}
	if size > len(b) {
		return nil, false
	}
	return b[size:], true
}

// cutTable leaves out what cannot be read. What we and the broker write is kept
// before that of others.
func cutTable(b []byte) []byte {
	const each = maxFields/2 - 1
	ours, others := each, each
	var all []byte
	for len(b) > 0 {
		key := 1 + int(b[0])
		if key >= len(b) {
			break
		}
		field := b
		rest, ok := readableValue(b[key:], 0)
		if !ok {
			rest = skipped(b[key:])
		}
		b = rest
		free := &others
		if kept(field) {
			free = &ours
		}
		if ok && *free > 0 {
			*free--
			all = append(all, field[:len(field)-len(rest)]...)
		}
	}
	return append(append(append(all, byte(len(headerCut))), headerCut...), 'V')
}

// skipped is what follows a value that cannot be read; nil if that is unknown.
func skipped(b []byte) []byte {
	if len(b) > 0 && bytes.IndexByte([]byte("FASx"), b[0]) >= 0 {
		_, rest, _ := long(b[1:])
		return rest
	}
	return nil
}
