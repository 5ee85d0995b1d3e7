package payload

import (
	"context"
	"errors"
	"strings"
	"time"

	"github.com/capbus/gocap/codec/encryption"
	"github.com/capbus/gocap/internal/message/envelope"
	"github.com/capbus/gocap/internal/util/backoff"
	"github.com/capbus/gocap/transport"
)

// Decrypter applies the options of a bus to the messages that it has stored. The zero value has no keys.
type Decrypter struct {
	Cipher                    encryption.Cipher
	TenantHeader, TopicPrefix string
}

// Decrypt replaces the body of m with its plaintext. After an error, m is unchanged.
func (d *Decrypter) Decrypt(ctx context.Context, m *transport.Message) error {
	if !envelope.Is(m.Body) {
		if d.Cipher.Mode() == encryption.RefusePlaintext && d.Cipher.Covers(d.withoutPrefix(m.Topic)) {
			return d.requireAuthenticTombstone(ctx, m)
		}
		return nil
	}
	body, err := d.Cipher.Open(ctx, m, d.TenantHeader)
	if err == nil {
		m.Body = body
	}
	return err
}

// Await decrypts a message. During an outage of the key source, it tries again every second until ctx ends.
func (d *Decrypter) Await(ctx context.Context, m *transport.Message) error {
	for {
		if err := d.Decrypt(ctx, m); !errors.Is(err, encryption.ErrUnavailable) || !backoff.Sleep(ctx, time.Second) {
			return err
		}
	}
}

func (d *Decrypter) withoutPrefix(topic string) string {
	if d.TopicPrefix == "" {
		return topic
	}
	return strings.TrimPrefix(topic, d.TopicPrefix+".")
}
