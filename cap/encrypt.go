package cap

import (
	"context"
	"fmt"

	"github.com/capbus/gocap/internal/message/envelope"
	"github.com/capbus/gocap/internal/message/payload"
	"github.com/capbus/gocap/storage"
)

// encrypt replaces the body of a message and of its row, if the topic or the context asks for it. It
// runs after the hooks, which may set the tenant.
func (b *Bus) encrypt(ctx context.Context, topic string, m *Message, rec *storage.Record) error {
	cipher := &b.opts.Encryption
	if !cipher.Encrypts() || !cipher.Covers(topic) && !envelope.Required(ctx) {
		return nil
	}
	if IsTombstone(m) {
		return payload.AuthenticateTombstone(ctx, *cipher, m, b.opts.TenantHeader)
	}
	body, err := cipher.Seal(ctx, m, b.opts.TenantHeader)
	if err != nil {
		return err
	}
	if err := b.checkSize(body); err != nil {
		return fmt.Errorf("the encrypted %w", err)
	}
	m.Body = body
	rec.Body = body
	return nil
}

func (b *Bus) decrypter() *payload.Decrypter {
	return &payload.Decrypter{Cipher: b.opts.Encryption, TenantHeader: b.opts.TenantHeader, TopicPrefix: b.opts.TopicNamePrefix}
}
