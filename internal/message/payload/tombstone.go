package payload

import (
	"bytes"
	"context"
	"crypto/sha256"
	"encoding/base64"
	"errors"
	"fmt"

	"github.com/capbus/gocap/codec/encryption"
	"github.com/capbus/gocap/internal/message/envelope"
	"github.com/capbus/gocap/internal/message/recordheader"
	"github.com/capbus/gocap/transport"
)

// headerTombstoneAuth holds the encrypted tombstoneDigest, in base64. Both are a stored format.
const headerTombstoneAuth = "cap-tombstone-auth"

// tombstoneDigest covers what a tombstone deletes.
func tombstoneDigest(m *transport.Message) []byte {
	sum := sha256.Sum256(fmt.Appendf(nil, "tombstone %x %x %x", m.Topic, m.Headers[transport.HeaderKey], recordheader.Key(m.Headers)))
	return sum[:]
}

// AuthenticateTombstone adds the header by which RefusePlaintext accepts a tombstone, whose body must stay empty.
func AuthenticateTombstone(ctx context.Context, cipher encryption.Cipher, m *transport.Message, tenantHeader string) error {
	sealed, err := cipher.Seal(ctx, &transport.Message{ID: m.ID, Headers: m.Headers, Body: tombstoneDigest(m)}, tenantHeader)
	if errors.Is(err, encryption.ErrKeyDestroyed) { // the tenant's records can still be deleted from the broker
		return nil
	}
	if err == nil {
		m.Headers[headerTombstoneAuth] = base64.StdEncoding.EncodeToString(sealed)
	}
	return err
}

// requireAuthenticTombstone refuses every unencrypted message but those of AuthenticateTombstone.
func (d *Decrypter) requireAuthenticTombstone(ctx context.Context, m *transport.Message) error {
	sealed, err := base64.StdEncoding.DecodeString(m.Headers[headerTombstoneAuth])
	if err != nil || !envelope.Is(sealed) || !recordheader.IsTombstone(m.Headers, m.Body) {
		return encryption.ErrPlaintext
	}
	digest, err := d.Cipher.Open(ctx, &transport.Message{ID: m.ID, Headers: m.Headers, Body: sealed}, d.TenantHeader)
	if errors.Is(err, encryption.ErrChanged) || err == nil && !bytes.Equal(digest, tombstoneDigest(m)) {
		return encryption.ErrPlaintext
	}
	return err
}
