package wire

import (
	"crypto/sha256"
	"encoding/hex"
	"strings"

	"github.com/capbus/gocap/internal/message/ids"
)

// HeaderPublisher has the id of the outbox that has sent a message with a key.
const HeaderPublisher = "cap-publisher"

// A scoped key ends with scopeMark and a digest of scopeBytes. It is a stored format.
const (
	scopeMark  = "#scope:"
	scopeBytes = 6
	// maxUnscoped leaves room for that in the 255 bytes of a column.
	maxUnscoped = 255 - len(scopeMark) - 2*scopeBytes
)

// ScopedKey returns the stored key of an order that holds only for one publisher and topic. Any of the three may be empty.
func ScopedKey(key, publisher, topic string) string {
	if key == "" || publisher == "" && topic == "" {
		return ids.Short(key)
	}
	if len(key) > maxUnscoped {
		sum := sha256.Sum256([]byte(key))
		key = "sha256:" + hex.EncodeToString(sum[:])
	}
	scope := sha256.Sum256([]byte(publisher + "\x00" + topic))
	return key + scopeMark + hex.EncodeToString(scope[:scopeBytes])
}

// UnscopedKey returns a stored key without what ScopedKey has appended.
func UnscopedKey(stored string) string {
	key, scoped := strings.CutSuffix(stored[:max(0, len(stored)-2*scopeBytes)], scopeMark)
	if !scoped {
		return stored
	}
	return key
}
