package encryption

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"slices"
	"strings"
	"time"

	"github.com/capbus/gocap/internal/message/envelope"
	"github.com/capbus/gocap/transport"
)

// Cipher is the value of Options.Encryption. The zero value has no keys and encrypts nothing. Copies share
// one cache of keys. It is safe for concurrent use, and printing it shows no key.
type Cipher struct {
	mode   Mode
	err    error
	shared *shared // nil in the zero value
}

type shared struct {
	topics []string
	cache  func() *cache // a closure, which no printer or encoder can look into
}

// New returns a Cipher without calling the key source. cap.New reports an invalid Config.
func New(cfg Config) Cipher {
	cfg.Mode = cmp.Or(cfg.Mode, Encrypt)
	cfg.CacheTime = cmp.Or(cfg.CacheTime, 5*time.Minute)
	keys := &cache{source: cfg.Keys, ttl: cfg.CacheTime, entries: map[keyName]*cacheEntry{}}
	return Cipher{mode: cfg.Mode, err: cfg.validate(), shared: &shared{slices.Clone(cfg.Topics), func() *cache { return keys }}}
}

// Validate returns every problem of the Config.
func (c Cipher) Validate() error { return c.err }

// Mode returns Config.Mode, or "" for the zero value.
func (c Cipher) Mode() Mode { return c.mode }

// Encrypts reports whether the mode is Encrypt or RefusePlaintext.
func (c Cipher) Encrypts() bool { return c.mode == Encrypt || c.mode == RefusePlaintext }

// Topics returns a copy of Config.Topics.
func (c Cipher) Topics() []string {
	if c.shared == nil {
		return nil
	}
	return slices.Clone(c.shared.topics)
}

// Covers reports whether a bus encrypts the messages of a topic, given without Options.TopicNamePrefix.
func (c Cipher) Covers(topic string) bool {
	return c.Encrypts() && (len(c.shared.topics) == 0 || slices.ContainsFunc(c.shared.topics, func(pattern string) bool { return transport.Match(pattern, topic) }))
}

// Outage returns an ErrUnavailable of the last 30 seconds, unless that key has been fetched since. It does
// not call the key source.
func (c Cipher) Outage() error {
	if c.shared == nil {
		return nil
	}
	return c.shared.cache().outage()
}

var errNoKeys = fmt.Errorf("%w, because Options.Encryption is not set", ErrUnknownKey)

func (c Cipher) key(ctx context.Context, name keyName) (fetched, error) {
	f := fetched{err: cmp.Or(c.err, errNoKeys)}
	if c.shared != nil && c.err == nil {
		f = c.shared.cache().get(ctx, name)
	}
	if f.err != nil {
		return f, name.wrap(f.err)
	}
	return f, nil
}

// Seal returns the encrypted body of m, whatever the mode and the topic are. It is bound to m.ID, and
// to the tenant in the named header, if any. A bus calls it by itself.
func (c Cipher) Seal(ctx context.Context, m *transport.Message, tenantHeader string) ([]byte, error) {
	h := envelope.Header{TenantHeader: tenantHeader, Tenant: strings.Clone(m.Headers[tenantHeader])} // the cache keeps the tenant
	if n := max(len(h.TenantHeader), len(h.Tenant)); n > envelope.MaxField {
		return nil, fmt.Errorf("encryption: the tenant has %d bytes; at most %d are allowed", n, envelope.MaxField)
	}
	current, err := c.key(ctx, keyName{tenant: h.Tenant})
	if err != nil {
		return nil, err
	}
	h.KeyID = current.id
	key, err := c.key(ctx, keyName{h.Tenant, h.KeyID})
	if err != nil {
		return nil, err
	}
	header := h.Append(make([]byte, 0, h.Size()+len(m.Body)+key.aead.Overhead()))
	return key.aead.Seal(header, nil, m.Body, authenticated(header, m.ID)), nil //nolint:gosec // NewGCMWithRandomNonce makes the nonce, and takes none
}

// Open returns the plaintext body of m, which is m.Body itself if that is not encrypted. A bus calls it
// by itself; use it for a message from an operator or from another client of the broker. If the sender
// has used the same tenantHeader, that header must be unchanged.
func (c Cipher) Open(ctx context.Context, m *transport.Message, tenantHeader string) ([]byte, error) {
	if !envelope.Is(m.Body) {
		return m.Body, nil
	}
	h, err := envelope.Parse(m.Body)
	if errors.Is(err, envelope.ErrVersion) {
		return nil, fmt.Errorf("encryption: %w", err)
	}
	if err != nil || checkKeyID(h.KeyID) != nil || tenantHeader != "" && h.TenantHeader == tenantHeader && h.Tenant != m.Headers[tenantHeader] {
		return nil, fmt.Errorf("encryption: %w", ErrChanged)
	}
	name := keyName{h.Tenant, h.KeyID}
	key, err := c.key(ctx, name)
	if err != nil {
		return nil, err
	}
	body, err := key.aead.Open([]byte{}, nil, m.Body[h.Size():], authenticated(m.Body[:h.Size()], m.ID))
	if err != nil {
		return nil, name.wrap(ErrChanged)
	}
	return body, nil
}

// authenticated returns the additional data of GCM.
func authenticated(header []byte, id string) []byte { return append(slices.Clip(header), id...) }
