package wire

import (
	"cmp"
	"crypto/sha256"
	"fmt"
	"strings"
)

// HeaderEdited marks an inbox row whose body an operator has replaced. Its value is the digest of the body
// as it arrived, a space and the digest of the new body. So it means nothing if it is copied to another body.
const HeaderEdited = "gocap-edited"

// BodyDigest returns the SHA-256 of a body, in hexadecimal.
func BodyDigest(body []byte) string { return fmt.Sprintf("%x", sha256.Sum256(body)) }

// MarkEdited records in a message's headers that its body is replaced.
func MarkEdited(headers map[string]string, from, to []byte) {
	headers[HeaderEdited] = ArrivalDigest(headers, from) + " " + BodyDigest(to)
}

// ArrivalDigest returns the digest of the body with which a message arrived. No edit changes it.
func ArrivalDigest(headers map[string]string, body []byte) string {
	return cmp.Or(OriginalDigest(headers, body), BodyDigest(body))
}

// OriginalDigest returns the digest of the body with which an edited message arrived, and "" for other messages.
func OriginalDigest(headers map[string]string, body []byte) string {
	if original, current, ok := strings.Cut(headers[HeaderEdited], " "); ok && current == BodyDigest(body) {
		return original
	}
	return ""
}

// maxExpandedEdit bounds the memory that comparing two compressed bodies takes.
const maxExpandedEdit = 4 << 20

// Expanded returns the content of a body in gzip, to check or show an edit. It returns any other body unchanged.
func Expanded(body []byte) []byte {
	if content, err := Gunzip(body, maxExpandedEdit); err == nil {
		return content
	}
	return body
}
