package wire

import (
	"crypto/sha256"
	"encoding/hex"
	"strings"

	"github.com/capbus/gocap/internal/message/ids"
)

// HeaderPublisher has the id of the outbox that has sent a message with a key.
const HeaderPublisher = "cap-publisher"

// SequenceKey begins the stored keys of subscribe.Sequential.
const SequenceKey = "gocap-sequence"

// A scoped key ends with ScopeMark and a digest of scopeBytes. It is a stored format.
const (
	ScopeMark  = "#scope:"
	scopeBytes = 6
	// ScopeLength is how many bytes ScopedKey appends.
	ScopeLength = len(ScopeMark) + 2*scopeBytes
	// maxUnscoped leaves room for that in the 255 bytes of a column.
	maxUnscoped = 255 - ScopeLength
)

// ScopedKey returns the stored key of an order that holds only for one publisher and topic. Any of the three may be empty.
func ScopedKey(key, publisher, topic string) string {
	if key == "" || publisher == "" && topic == "" {
		return ids.Short(key)
	}
	scope := sha256.Sum256([]byte(publisher + "\x00" + topic))
	return scopable(key) + ScopeMark + hex.EncodeToString(scope[:scopeBytes])
}

// UnscopedKey returns a stored key without what ScopedKey has appended.
func UnscopedKey(stored string) string {
	key, scoped := strings.CutSuffix(stored[:max(0, len(stored)-2*scopeBytes)], ScopeMark)
	if !scoped {
		return stored
	}
	return key
}

// ComparableKey returns the same value for the stored keys that a message's key has in any scope, and in none.
// hashed reports that the key is a long one, for which UnscopedKey may return different values.
func ComparableKey(stored string) (key string, hashed bool) {
	key = scopable(UnscopedKey(stored))
	return key, strings.HasPrefix(key, hashPrefix)
}

// UnscopedForms returns the values of UnscopedKey for the stored keys of a message's key. They differ only for a long key.
func UnscopedForms(key string) (plain, scoped string) { return ids.Short(key), scopable(key) }

// hashPrefix begins a key that was too long to store, as in ids.Short.
const hashPrefix = "sha256:"

func scopable(key string) string {
	if len(key) <= maxUnscoped {
		return key
	}
	sum := sha256.Sum256([]byte(key))
	return hashPrefix + hex.EncodeToString(sum[:])
}
