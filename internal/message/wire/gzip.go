package wire

import (
	"bytes"
	"compress/gzip"
	"errors"
	"io"
	"math"
)

// ErrExpandsTooFar is returned by Gunzip for content beyond the limit.
var ErrExpandsTooFar = errors.New("the gzip content is too large")

// IsGzip reports whether a body begins like gzip, as no JSON or Protocol Buffers body does.
func IsGzip(body []byte) bool { return bytes.HasPrefix(body, []byte("\x1f\x8b\x08")) }

// Gunzip expands a body to at most limit bytes; 0 means no limit.
func Gunzip(body []byte, limit int) ([]byte, error) {
	if limit <= 0 || limit == math.MaxInt {
		limit = math.MaxInt - 1
	}
	r, err := gzip.NewReader(bytes.NewReader(body))
	if err != nil {
		return nil, err
	}
	content, err := io.ReadAll(io.LimitReader(r, int64(limit)+1))
	if len(content) > limit {
		return nil, ErrExpandsTooFar
	}
	return content, err
}
