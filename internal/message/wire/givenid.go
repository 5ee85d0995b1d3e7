package wire

import "bytes"

// givenIDMark follows the encoded headers of an outbox row whose id the application has chosen. It is a stored
// format. JSON allows white space there, so every release reads the same headers, and none sends the mark.
const givenIDMark = "\n"

// WithGivenID marks encoded headers. It must be their last change.
func WithGivenID(encoded []byte) []byte { return append(encoded, givenIDMark...) }

// HasGivenID reports whether encoded headers have the mark of WithGivenID.
func HasGivenID(encoded []byte) bool { return bytes.HasSuffix(encoded, []byte(givenIDMark)) }
