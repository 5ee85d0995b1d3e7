package rabbitmq

import (
	"bytes"
	"encoding/binary"
	"io"
	"net"
	"slices"
	"strings"
	"testing"
	"testing/iotest"
)

// stream is a way from a broker that says just this.
type stream struct {
	net.Conn

	r io.Reader
}

func (s stream) Read(p []byte) (int, error) { return s.r.Read(p) }

func frameOf(kind byte, payload []byte) []byte {
	head := []byte{kind, 0, 1, 0, 0, 0, 0}
	binary.BigEndian.PutUint32(head[3:], uint32(len(payload))) //nolint:gosec // of a test
	return append(append(head, payload...), 0xce)
}

func headerPayload(table []byte) []byte {
	p := append(make([]byte, contentHead-2), 0xa0, 0) // content type and headers
	p = append(p, 1, 'x')
	return append(binary.BigEndian.AppendUint32(p, uint32(len(table))), append(slices.Clone(table), "rest"...)...) //nolint:gosec // of a test
}

func field(name string, value ...byte) []byte {
	return append(append([]byte{byte(len(name))}, name...), value...) //nolint:gosec // of a test
}

func nestedField(depth int) []byte {
	value := []byte{'V'}
	for range depth {
		value = slices.Concat([]byte{'A'}, binary.BigEndian.AppendUint32(nil, uint32(len(value))), value) //nolint:gosec // of a test
	}
	return value
}

func tableOf(t *testing.T, payload []byte) []byte {
	t.Helper()
	table, rest, ok := long(payload[contentHead+2:])
	if !ok || string(rest) != "rest" {
		t.Fatalf("payload %q", payload)
	}
	return table
}

func TestGuardLeavesOutWhatTheClientCannotRead(t *testing.T) {
	t.Parallel()
	id := field("cap-msg-id", 'S', 0, 0, 0, 1, '7')
	many := bytes.Repeat(field("k", 'b', 1), 2*maxFields)
	for name, c := range map[string]struct{ table, keeps []byte }{
		"too deep":     {slices.Concat(field("n", nestedField(maxFieldDepth+1)...), id), slices.Concat(id, field(headerCut, 'V'))},
		"too many":     {slices.Concat(many, id), slices.Concat(many[:(maxFields/2-1)*4], id, field(headerCut, 'V'))},
		"unknown kind": {slices.Concat(id, field("n", '?'), id), slices.Concat(id, field(headerCut, 'V'))},
		"cut short":    {slices.Concat(id, []byte{9, 'x'}), slices.Concat(id, field(headerCut, 'V'))},
	} {
		if got := tableOf(t, readableHeaders(headerPayload(c.table))); !bytes.Equal(got, c.keeps) {
			t.Errorf("%s: %d bytes %.100q, want %d bytes %.100q", name, len(got), got, len(c.keeps), c.keeps)
		}
	}
	if got := readableHeaders(headerPayload(slices.Concat(id, field("n", nestedField(maxFieldDepth)...)))); got != nil {
		t.Errorf("what can be read became %.100q", got)
	}
}

// TestGuardLeavesOutWhatDoesNotFit: of headers that are larger than the frames that
// were agreed on, by the broker or by the user, the largest go, and those last that
// we and the broker write.
func TestGuardLeavesOutWhatDoesNotFit(t *testing.T) {
	t.Parallel()
	id := field("cap-msg-id", 'S', 0, 0, 0, 1, '7')
	small, death := field("n", 'b', 1), field("x-death", append([]byte{'S', 0, 0, 0, 100}, make([]byte, 100)...)...)
	large := field("k", append([]byte{'S', 0, 0, 1, 0}, make([]byte, 256)...)...)
	mark := field(headerCut, 'V')
	tune := func(frameMax int) []byte {
		limit := binary.BigEndian.AppendUint32(nil, uint32(frameMax)) //nolint:gosec // of a test
		return frameOf(methodFrame, slices.Concat([]byte{0, 10, 0, 30, 0, 9}, limit, []byte{0, 60}))
	}
	table := slices.Concat(small, large, id, death)
	whole := len(headerPayload(table)) + frameEnds
	for name, c := range map[string]struct {
		own   int
		tune  []byte
		keeps []byte
	}{
		"fits":            {0, tune(whole), table},
		"a byte too many": {0, tune(whole - 1), slices.Concat(small, id, death, mark)},
		"the user's":      {whole - 1, tune(131072), slices.Concat(small, id, death, mark)},
		"far too many":    {120, nil, slices.Concat(id, mark)},
		"not agreed on":   {0, frameOf(methodFrame, []byte("something else")), table},
	} {
		in := slices.Concat(c.tune, frameOf(headerFrame, headerPayload(table)), frameOf(3, []byte("body")))
		want := slices.Concat(c.tune, frameOf(headerFrame, headerPayload(c.keeps)), frameOf(3, []byte("body")))
		for how, r := range map[string]io.Reader{"whole": bytes.NewReader(in), "in pieces": iotest.OneByteReader(bytes.NewReader(in))} {
			got, err := io.ReadAll(newGuard(stream{r: r}, c.own))
			if err != nil || !bytes.Equal(got, want) {
				t.Errorf("%s, %s: %d bytes %q, %v; want %d bytes %q", name, how, len(got), got, err, len(want), want)
			}
		}
	}
}

// FuzzGuard: what comes through can be read, is what came if that can be, and
// does not depend on the pieces in which it comes.
func FuzzGuard(f *testing.F) {
	f.Add(slices.Concat(field("a", 'S', 0, 0, 0, 1, '7'), field("n", nestedField(40)...)), byte(headerFrame))
	f.Add(field("a", 'F', 0, 0, 0, 3, 1, 'b', 'V'), byte(headerFrame))
	f.Add([]byte("AMQP\x00\x00\x09\x01"), byte(1))
	f.Add([]byte(strings.Repeat("\x01kV", maxFields+1)), byte(headerFrame))
	f.Fuzz(func(t *testing.T, table []byte, kind byte) {
		payload := headerPayload(table)
		in := slices.Concat(frameOf(1, []byte("method")), frameOf(kind, payload), frameOf(3, table))
		whole, err := io.ReadAll(newGuard(stream{r: bytes.NewReader(in)}, 0))
		pieces, perr := io.ReadAll(newGuard(stream{r: iotest.OneByteReader(bytes.NewReader(in))}, 0))
		if err != nil || perr != nil || !bytes.Equal(whole, pieces) {
			t.Fatalf("%q: %q, %v, then %q, %v", in, whole, err, pieces, perr)
		}
		n, readable := readableTable(table, 0)
		if kind != headerFrame || readable && n <= maxFields {
			if !bytes.Equal(in, whole) {
				t.Fatalf("%q became %q", in, whole)
			}
			return
		}
		cut := tableOf(t, readableHeaders(payload))
		if n, ok := readableTable(cut, 0); !ok || n > maxFields || !bytes.HasSuffix(cut, field(headerCut, 'V')) {
			t.Fatalf("%q became %q", table, cut)
		}
		if want := slices.Concat(frameOf(1, []byte("method")), frameOf(kind, headerPayload(cut)), frameOf(3, table)); !bytes.Equal(whole, want) {
			t.Fatalf("%q became %q", in, whole)
		}
	})
}
