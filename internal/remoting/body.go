package remoting

import (
	"bytes"
	"compress/zlib"
	"errors"
	"fmt"
	"hash/crc32"
	"io"
	"math"

	"github.com/klauspost/compress/zstd"
	"github.com/pierrec/lz4/v4"
)

// The compression is in bits 8 to 10 of a message's flags.
const (
	compressionDefault = iota // zlib, from producers before 4.9.4
	compressionLZ4
	compressionZstd
	compressionZlib
)

// maxZstdWindow is what the highest compression level asks for.
const maxZstdWindow = 128 << 20

// Body returns a verified copy of the body. A compressed one is expanded to at most limit bytes.
func (m Message) Body(limit int) ([]byte, error) {
	if m.checksum != 0 && m.checksum != int64(crc32.ChecksumIEEE(m.RawBody)&math.MaxInt32) {
		return nil, errors.New("the body does not match its checksum")
	}
	if m.flags&flagCompressed == 0 {
		return bytes.Clone(m.RawBody), nil
	}
	body, err := expand(m.flags>>8&7, bytes.NewReader(m.RawBody), int64(limit)+1)
	if len(m.RawBody) == 0 { // two of the decoders take that for an empty body
		err = io.ErrUnexpectedEOF
	}
	if err != nil {
		return nil, fmt.Errorf("the compressed body is invalid: %w", err)
	}
	if len(body) > limit {
		return nil, fmt.Errorf("the compressed body expands to more than %d bytes", limit)
	}
	return body, nil
}

func expand(compression int64, in io.Reader, limit int64) (_ []byte, err error) {
	switch compression {
	case compressionDefault, compressionZlib:
		if in, err = zlib.NewReader(in); err != nil {
			return nil, err
		}
	case compressionLZ4:
		in = lz4.NewReader(in)
	case compressionZstd:
		decoder, err := zstd.NewReader(in, zstd.WithDecoderConcurrency(1), zstd.WithDecoderMaxMemory(maxZstdWindow))
		if err != nil {
			return nil, err
		}
		defer decoder.Close()
		in = decoder
	default:
		return nil, fmt.Errorf("unknown compression %d", compression)
	}
	return io.ReadAll(io.LimitReader(in, limit))
}
