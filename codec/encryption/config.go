// Package encryption encrypts message bodies with AES-256-GCM, from Publish to the handler.
//
//	keys, err := encryption.NewKeyRing("2026-12", map[string][]byte{"2026-12": secret})
//	...
//	opts.Encryption = encryption.New(encryption.Config{Keys: keys})
//
// Headers, ordering keys and error texts stay readable. docs/encryption.md has the steps of a
// rollout and of a key rotation.
package encryption

import (
	"errors"
	"fmt"
	"reflect"
	"time"

	"github.com/capbus/gocap/transport"
)

// Config configures a Cipher.
type Config struct {
	// Keys supplies the keys. Required.
	Keys KeySource
	// Topics are the topics or patterns whose messages are encrypted, without Options.TopicNamePrefix.
	// Except with DecryptOnly, the reply to an encrypted message is encrypted too, and so is a whole saga
	// if one of its topics is. Encrypted messages of any topic are decrypted. Defaults to all topics.
	Topics []string
	// Mode is the step of the rollout. Defaults to Encrypt.
	Mode Mode
	// CacheTime is the longest time for which a result of Keys is used, and so how long a rotation or
	// the destruction of a key can go unnoticed. A key that is used in the last third of this time is
	// fetched again in the background. Defaults to 5 minutes.
	CacheTime time.Duration
}

// Mode says what a bus does with plaintext. In every mode, it decrypts what is encrypted.
type Mode string

// The modes, in the order of a rollout.
const (
	// DecryptOnly publishes plaintext. Deploy it to all readers before any publisher encrypts.
	DecryptOnly Mode = "decrypt-only"
	// Encrypt publishes encrypted messages, and still handles plaintext.
	Encrypt Mode = "encrypt"
	// RefusePlaintext is like Encrypt, but a received plaintext message of Config.Topics fails permanently.
	RefusePlaintext Mode = "refuse-plaintext"
)

func (c Config) validate() error {
	var errs []error
	if v := reflect.ValueOf(c.Keys); !v.IsValid() || v.Kind() == reflect.Pointer && v.IsNil() {
		errs = append(errs, errors.New("Config.Keys is required, such as the result of encryption.NewKeyRing"))
	}
	for _, topic := range c.Topics {
		if err := transport.CheckPattern(topic); err != nil {
			errs = append(errs, fmt.Errorf("Config.Topics: %w", err))
		}
	}
	if c.Mode != DecryptOnly && c.Mode != Encrypt && c.Mode != RefusePlaintext {
		errs = append(errs, fmt.Errorf("Config.Mode: %.20q is not %s, %s or %s", c.Mode, DecryptOnly, Encrypt, RefusePlaintext))
	}
	if c.CacheTime < time.Second {
		errs = append(errs, fmt.Errorf("Config.CacheTime: %s is less than a second; 0 means the default", c.CacheTime))
	}
	return errors.Join(errs...)
}
