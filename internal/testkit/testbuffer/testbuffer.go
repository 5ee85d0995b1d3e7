// Package testbuffer gives tests strings whose memory is reused later, as that of a request in Fiber is.
package testbuffer

import "unsafe"

// Request owns the memory of the values that it returns. The zero value is ready.
type Request struct{ buffers [][]byte }

// Bytes returns a copy of s that is valid until End.
func (r *Request) Bytes(s string) []byte {
	b := []byte(s)
	r.buffers = append(r.buffers, b)
	return b
}

// String returns a copy of s that is valid until End.
func (r *Request) String(s string) string {
	return unsafe.String(unsafe.SliceData(r.Bytes(s)), len(s)) //nolint:gosec // a string that changes is the purpose
}

// End overwrites all values that r has returned.
func (r *Request) End() {
	for _, b := range r.buffers {
		for i := range b {
			b[i] = 'x'
		}
	}
	r.buffers = nil
}
