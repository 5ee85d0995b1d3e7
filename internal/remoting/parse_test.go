package remoting

import (
	"bytes"
	"compress/zlib"
	"encoding/binary"
	"errors"
	"io"
	"reflect"
	"runtime"
	"slices"
	"strings"
	"testing"

	"github.com/klauspost/compress/zstd"
	"github.com/pierrec/lz4/v4"
)

// binaryFrame is response 7 with the code 17, the remark "r", the field k=v and the body "b".
const binaryFrame = "\x00\x00\x00\x23\x01\x00\x00\x1e\x00\x11\x00\x00\x00\x00\x00\x00\x07\x00\x00\x00\x01" +
	"\x00\x00\x00\x01r\x00\x00\x00\x08\x00\x01k\x00\x00\x00\x01vb"

func TestBothHeaderFormatsAreRead(t *testing.T) {
	t.Parallel()
	want := &Frame{Code: NoTopic, ID: 7, Flag: flagResponse, Remark: "r", Fields: Fields{"k": "v"}, Body: []byte("b")}
	for _, data := range []string{binaryFrame, string(want.encode())} {
		if got, err := readFrame(strings.NewReader(data)); err != nil || !reflect.DeepEqual(got, want) {
			t.Errorf("%q gives %+v, %v", data, got, err)
		}
	}
}

func TestMalformedFramesAreRefused(t *testing.T) {
	t.Parallel()
	for _, data := range []string{
		"HTTP/1.1 400 Bad Request", "\xff\xff\xff\xff\x00\x00\x00\x02", "\x00\x00\x00\x00\x00\x00\x00\x00", "\x00\x00\x00\x04\x00\xff\xff\xff", "\x00\x00\x00\x05\x00\x00\x00\x01{",
		strings.Replace(binaryFrame, "\x01v", "\x09v", 1), strings.Replace(binaryFrame, "\x23\x01", "\x23\x02", 1),
	} {
		if _, err := readFrame(strings.NewReader(data)); !errors.Is(err, ErrMalformed) {
			t.Errorf("%q gives %v", data, err)
		}
	}
}

func FuzzFrame(f *testing.F) {
	f.Add([]byte(binaryFrame))
	f.Add((&Frame{Fields: Fields{"offset": "1"}, Body: []byte("body")}).encode())
	f.Fuzz(func(t *testing.T, data []byte) {
		frame, err := readFrame(bytes.NewReader(data))
		if err != nil {
			return
		}
		again, err := readFrame(bytes.NewReader(frame.encode()))
		if len(data) < maxHeaderBytes/8 && (err != nil || again.Code != frame.Code || again.ID != frame.ID || !bytes.Equal(again.Body, frame.Body)) {
			t.Errorf("%+v comes back as %+v, %v", frame, again, err)
		}
	})
}

// storedMessage has the offset 9, the body "body" and the property a=b.
func storedMessage(flags uint32, hostBytes int) []byte {
	be := binary.BigEndian
	data := slices.Concat(
		be.AppendUint32(nil, magicShortTopic), make([]byte, 12), be.AppendUint64(nil, 9), make([]byte, 8), be.AppendUint32(nil, flags),
		make([]byte, 28+2*hostBytes), []byte("\x00\x00\x00\x04body\x01t\x00\x03a\x01b"),
	)
	return append(appendLength(nil, 4+len(data)), data...)
}

func TestMessagesAreParsedWholeOrRefused(t *testing.T) {
	t.Parallel()
	for _, data := range [][]byte{storedMessage(0, 8), storedMessage(flagProducerIP6|flagBrokerIP6, 20)} {
		got, err := parseMessages(slices.Repeat(data, 2))
		if err != nil || len(got) != 2 || got[1].Offset != 9 || string(got[1].RawBody) != "body" || got[1].Properties.Get("a") != "b" {
			t.Errorf("parsed %+v, %v", got, err)
		}
		for n := 1; n < len(data); n++ {
			if _, err := parseMessages(data[:n]); !errors.Is(err, ErrMalformed) {
				t.Errorf("the first %d bytes give %v", n, err)
			}
		}
	}
	if _, err := (Message{RawBody: []byte("body"), checksum: 1}).Body(10); err == nil {
		t.Error("a wrong checksum was accepted")
	}
}

func FuzzMessages(f *testing.F) {
	f.Add(storedMessage(0, 8))
	f.Fuzz(func(t *testing.T, data []byte) {
		messages, _ := parseMessages(data)
		size := 0
		for _, m := range messages {
			size += len(m.RawBody)
			for name, value := range m.Properties.All() {
				size += len(name) + len(value)
			}
		}
		if size > len(data) {
			t.Errorf("%d bytes became %d", len(data), size)
		}
	})
}

func compressed(tb testing.TB, compression int64, size int) Message {
	tb.Helper()
	var out bytes.Buffer
	var w io.WriteCloser = zlib.NewWriter(&out)
	switch compression {
	case compressionLZ4:
		w = lz4.NewWriter(&out)
	case compressionZstd:
		w, _ = zstd.NewWriter(&out, zstd.WithWindowSize(1<<20), zstd.WithEncoderLevel(zstd.SpeedFastest))
	}
	_, err := w.Write(make([]byte, size))
	if err := errors.Join(err, w.Close()); err != nil {
		tb.Fatal(err)
	}
	return Message{RawBody: out.Bytes(), flags: flagCompressed | compression<<8}
}

func TestCompressedBodiesAreLimited(t *testing.T) { //nolint:paralleltest // it measures the allocations of the process
	const limit, bomb = 1000, 24 << 20
	for _, compression := range []int64{compressionDefault, compressionLZ4, compressionZstd} {
		m := compressed(t, compression, limit)
		if body, err := m.Body(limit); err != nil || !bytes.Equal(body, make([]byte, limit)) {
			t.Errorf("compression %d gives %d bytes and %v", compression, len(body), err)
		}
		for len(m.RawBody) > 0 {
			m.RawBody = m.RawBody[:len(m.RawBody)-1]
			if body, err := m.Body(limit); err == nil && len(body) != limit {
				t.Errorf("compression %d: the first %d bytes give a body of %d", compression, len(m.RawBody), len(body))
			}
		}
		m = compressed(t, compression, bomb)
		var before, after runtime.MemStats
		runtime.ReadMemStats(&before)
		_, err := m.Body(limit)
		runtime.ReadMemStats(&after)
		if used := after.TotalAlloc - before.TotalAlloc; err == nil || !strings.Contains(err.Error(), "more than 1000 bytes") || used >= bomb {
			t.Errorf("compression %d allocated %d bytes, and returned %v", compression, used, err)
		}
	}
}

func FuzzBody(f *testing.F) {
	for compression := range int64(4) {
		f.Add(compression, compressed(f, compression, 500).RawBody)
	}
	f.Fuzz(func(t *testing.T, compression int64, data []byte) {
		if body, _ := (Message{RawBody: data, flags: flagCompressed | compression<<8}).Body(1000); len(body) > 1000 {
			t.Errorf("the body has %d bytes", len(body))
		}
	})
}

const oldRoute = `{"brokerDatas":[{"brokerAddrs":{1:"b:2"},"brokerName":"b"},{"brokerAddrs":{0:"a:1",1:"a:2"},"brokerName":"a"}],"queueDatas":[
{"brokerName":"b","perm":4,"readQueueNums":4,"writeQueueNums":4},{"brokerName":"a","perm":6,"readQueueNums":2,"writeQueueNums":4}]}`

func TestRouteHasOnlyUsableQueues(t *testing.T) {
	t.Parallel()
	want := []Broker{{Name: "a", Addr: "a:1", Replicas: 1, ReadQueues: 2, WriteQueues: 2}, {Name: "b", ReadQueues: 4}}
	if got, err := parseRoute([]byte(oldRoute)); err != nil || !slices.Equal(got, want) {
		t.Errorf("parsed %+v, %v", got, err)
	}
}

func FuzzRoute(f *testing.F) {
	f.Add([]byte(oldRoute))
	f.Fuzz(func(t *testing.T, data []byte) {
		brokers, _ := parseRoute(data)
		for _, b := range brokers {
			if min(b.ReadQueues, b.WriteQueues) < 0 || max(b.ReadQueues, b.WriteQueues) > MaxQueues {
				t.Errorf("accepted %+v", b)
			}
		}
	})
}
