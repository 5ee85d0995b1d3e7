package encryption

import (
	"bytes"
	"context"
	"errors"
	"fmt"
)

const (
	// KeySize is the length of a key in bytes.
	KeySize = 32
	// MaxKeyID is the most bytes of a key's id. That is enough for a key that a KMS has wrapped.
	MaxKeyID = 1024
)

// KeySource supplies keys, such as from a KMS or Vault. It must also serve the tenant "", which is that
// of messages without one. Nonces are random, so rotate a key before it has encrypted 2^32 bodies.
//
// Its methods are called concurrently, often while the caller's transaction is open, and their
// results are cached. Their context ends after 10 seconds, and has none of the caller's values. Their
// errors are logged and stored, so they must not contain a key.
type KeySource interface {
	// CurrentKeyID returns the id of the key that encrypts a tenant's new messages. Ids are not secret.
	CurrentKeyID(ctx context.Context, tenant string) (string, error)
	// Key returns KeySize bytes, ErrUnknownKey or ErrKeyDestroyed. Any other error counts as an outage.
	// The arguments come from a message that is not authenticated yet.
	Key(ctx context.Context, tenant, id string) ([]byte, error)
}

// keyRing keeps its keys in a closure, which no printer or encoder can look into.
type keyRing struct {
	current string
	key     func(id string) []byte
}

// NewKeyRing returns a KeySource with fixed keys by their ids, for all tenants. The key with the id
// current encrypts, and all of them decrypt. Each key has KeySize random bytes.
func NewKeyRing(current string, keys map[string][]byte) (KeySource, error) {
	// The errors quote no id, because a caller may have passed a key in its place.
	if _, ok := keys[current]; !ok {
		return nil, errors.New("encryption: the key ring has no key with the current id")
	}
	own := make(map[string][]byte, len(keys))
	for id, key := range keys {
		if err := errors.Join(checkKeyID(id), checkKey(key)); err != nil {
			return nil, fmt.Errorf("encryption: %w", err)
		}
		own[id] = bytes.Clone(key)
	}
	return keyRing{current, func(id string) []byte { return bytes.Clone(own[id]) }}, nil
}

func (r keyRing) CurrentKeyID(context.Context, string) (string, error) { return r.current, nil }

func (r keyRing) Key(_ context.Context, _, id string) ([]byte, error) {
	if key := r.key(id); key != nil {
		return key, nil
	}
	return nil, fmt.Errorf("%w; add it to the key ring", ErrUnknownKey)
}

func checkKeyID(id string) error {
	if id == "" || len(id) > MaxKeyID {
		return fmt.Errorf("the id of a key has %d bytes; 1 to %d are allowed", len(id), MaxKeyID)
	}
	return nil
}

func checkKey(key []byte) error {
	switch {
	case len(key) != KeySize:
		return fmt.Errorf("a key has %d bytes instead of %d; decode it first if it is in hex or base64", len(key), KeySize)
	case [KeySize]byte(key) == [KeySize]byte{}:
		return errors.New("a key has only zero bytes; use random ones")
	}
	return nil
}
