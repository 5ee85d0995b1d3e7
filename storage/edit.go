package storage

import (
	"bytes"
	"context"
)

// Editor is optional on an Operator. It lets an operator correct a received message.
type Editor interface {
	// Edit is Operator.Change with Requeue for an inbox row in StateFailed whose content equals from. It
	// atomically replaces that content with to. For any other row, it changes nothing and reports false.
	// Neither content exceeds MaxEditBytes.
	Edit(ctx context.Context, id ID, from, to Content) (bool, error)
}

// MaxEditBytes limits the headers and body of an edited row together, so that no storage needs chunks for them.
const MaxEditBytes = 256 << 10

// Content is the encoded headers and the body of a row.
type Content struct{ Headers, Body []byte }

// Equal reports whether both have the same bytes.
func (c Content) Equal(other Content) bool {
	return bytes.Equal(c.Headers, other.Headers) && bytes.Equal(c.Body, other.Body)
}
