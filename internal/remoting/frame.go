package remoting

import (
	"bytes"
	"crypto/hmac"
	"crypto/sha1" //nolint:gosec // the protocol prescribes HMAC-SHA1
	"encoding/base64"
	"encoding/binary"
	"encoding/json"
	"errors"
	"fmt"
	"io"
	"maps"
	"slices"
)

const (
	// MaxFrameBytes is the default limit of RocketMQ's servers and Java client.
	MaxFrameBytes  = 16 << 20
	maxHeaderBytes = 256 << 10

	// clientVersion stands for release 4.9.4, from which on name servers reply with standard JSON.
	clientVersion = 401
	flagResponse  = 1

	jsonHeader   = 0
	binaryHeader = 1

	// http2Settings is the fourth byte that a gRPC server sends.
	http2Settings = 4
)

// ErrMalformed marks data that does not follow the protocol.
var ErrMalformed = errors.New("malformed RocketMQ data")

var errHeader = fmt.Errorf("%w: a frame has an invalid header; check the port and the use of TLS", ErrMalformed)

// Fields are the named arguments of a request, or the results in a response.
type Fields map[string]string

// Frame is a request or a response.
type Frame struct {
	Code     Code   `json:"code"`
	Language string `json:"language"`
	Version  int    `json:"version"`
	ID       int32  `json:"opaque"`
	Flag     int    `json:"flag"`
	Remark   string `json:"remark,omitempty"`
	Fields   Fields `json:"extFields,omitempty"`
	Body     []byte `json:"-"`
}

// Credentials sign requests.
type Credentials struct{ AccessKey, SecretKey, SecurityToken string }

// sign adds the signature, which covers the values of the fields in the order of their names, and the body.
func (f *Frame) sign(c Credentials) {
	fields := Fields{"AccessKey": c.AccessKey}
	maps.Copy(fields, f.Fields)
	if c.SecurityToken != "" {
		fields["SecurityToken"] = c.SecurityToken
	}
	mac := hmac.New(sha1.New, []byte(c.SecretKey))
	for _, name := range slices.Sorted(maps.Keys(fields)) {
		mac.Write([]byte(fields[name]))
	}
	mac.Write(f.Body)
	fields["Signature"] = base64.StdEncoding.EncodeToString(mac.Sum(nil))
	f.Fields = fields
}

// encode returns the total length, the header's format and length, the header and the body.
func (f *Frame) encode() []byte {
	header, _ := json.Marshal(f) // it has only strings and integers
	data := make([]byte, 0, 8+len(header)+len(f.Body))
	data = appendLength(data, 4+len(header)+len(f.Body))
	data = appendLength(data, len(header))
	return append(append(data, header...), f.Body...)
}

func appendLength(data []byte, n int) []byte {
	return binary.BigEndian.AppendUint32(data, uint32(n)) //nolint:gosec // callers stay within MaxFrameBytes
}

// readFrame checks the lengths before it waits for more, so that it recognizes another protocol.
func readFrame(r io.Reader) (*Frame, error) {
	prefix := cursor{data: make([]byte, 8)}
	if _, err := io.ReadFull(r, prefix.data); err != nil {
		return nil, err
	}
	size := prefix.number(4)
	format := prefix.number(1)
	headerSize := prefix.number(3)
	switch {
	case size&0xff == http2Settings && headerSize == 0:
		return nil, fmt.Errorf("%w: the port speaks gRPC; use the name servers, or the remoting port of a proxy in cluster mode, not local mode", ErrMalformed)
	case size > MaxFrameBytes:
		return nil, fmt.Errorf("%w: a frame has %d bytes, and at most %d are allowed; check the port and the use of TLS", ErrMalformed, size, MaxFrameBytes)
	case headerSize > min(size-4, maxHeaderBytes):
		return nil, errHeader
	}
	data := make([]byte, size-4)
	if _, err := io.ReadFull(r, data); err != nil {
		return nil, err
	}
	f := &Frame{Body: data[headerSize:]}
	if !f.parseHeader(format, data[:headerSize]) {
		return nil, errHeader
	}
	return f, nil
}

// parseHeader reads both formats, because a server replies in the one that it is configured for.
func (f *Frame) parseHeader(format int64, header []byte) bool {
	if format == jsonHeader {
		return bytes.HasPrefix(header, []byte("{")) && json.Unmarshal(header, f) == nil
	}
	in := cursor{data: header}
	f.Code = Code(in.number(2))
	in.take(3)                 // language and version
	f.ID = int32(in.number(4)) //nolint:gosec // these are the four bytes of a signed number
	f.Flag = int(in.number(4))
	f.Remark = string(in.sized(4))
	f.Fields = Fields{}
	fields := cursor{data: in.sized(4)}
	for len(fields.data) > 0 {
		name := string(fields.sized(2))
		f.Fields[name] = string(fields.sized(4))
	}
	return format == binaryHeader && !in.short && !fields.short
}

// cursor reads binary data. After a read beyond the end, short is set and all reads return nothing.
type cursor struct {
	data  []byte
	short bool
}

func (c *cursor) take(n int64) []byte {
	if n < 0 || n > int64(len(c.data)) {
		c.data = nil
		c.short = true
		return nil
	}
	taken := c.data[:n:n]
	c.data = c.data[n:]
	return taken
}

// number reads a big-endian number of that many bytes.
func (c *cursor) number(width int64) (n int64) {
	for _, b := range c.take(width) {
		n = n<<8 | int64(b)
	}
	return n
}

// sized reads a length of that many bytes, and the data that follows it.
func (c *cursor) sized(width int64) []byte { return c.take(c.number(width)) }
