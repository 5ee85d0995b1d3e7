package ids

import (
	"crypto/sha256"
	"encoding/hex"
)

// maxShort is the width of the columns for message ids, keys and other names.
const maxShort = 255

// Short returns a text as it is stored: one of more than 255 bytes is replaced by
// its hash. Handlers see a message id in this form in every attempt.
func Short(text string) string {
	if len(text) <= maxShort {
		return text
	}
	sum := sha256.Sum256([]byte(text))
	return "sha256:" + hex.EncodeToString(sum[:])
}
