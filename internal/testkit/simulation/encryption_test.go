package simulation

import (
	"bytes"
	"context"
	"crypto/sha256"
	"errors"
	"slices"
	"strings"
	"time"

	"github.com/capbus/gocap/cap"
	"github.com/capbus/gocap/codec/encryption"
	"github.com/capbus/gocap/storage"
	"github.com/capbus/gocap/subscribe"
)

const (
	// outageKey is unavailable to the instances for the first keyOutageTime.
	outageKey, outageTopic = "unavailable", "waits-for-key"
	keyOutageTime          = 12 * time.Second
)

// keySource has a key for each tenant and id.
type keySource struct {
	current func() string
	fault   func(id string) error // may be nil
}

func (k keySource) CurrentKeyID(context.Context, string) (string, error) { return k.current(), nil }

func (k keySource) Key(_ context.Context, name, id string) (_ []byte, err error) {
	if k.fault != nil {
		err = k.fault(id)
	}
	key := sha256.Sum256([]byte(name + "/" + id))
	return key[:], err
}

// cipher rotates its keys every three seconds.
func (w *world) cipher(fault func(id string) error) encryption.Cipher {
	current := func() string { return w.now().Truncate(3 * time.Second).String() }
	return encryption.New(encryption.Config{Keys: keySource{current, fault}, CacheTime: time.Second})
}

func (w *world) keyOutage(id string) error {
	if id == outageKey && w.now() < keyOutageTime {
		return errors.New("injected outage of the key source")
	}
	return nil
}

func (w *world) plaintext(ctx context.Context, id string, body []byte) string {
	body, err := w.cipher(nil).Open(ctx, &cap.Message{ID: id, Body: body}, "")
	w.expectNoError("decrypt", err)
	return string(body)
}

// drawEncryption encrypts everything, and adds a message that has to wait for its key.
func (sc *scenario) drawEncryption() {
	sc.encrypts = true
	sc.events = append(sc.events, event{0, "publish a message whose key is unavailable", func(ctx context.Context, w *world) {
		keys := keySource{current: func() string { return outageKey }}
		publisher, err := cap.New(cap.Options{Storage: w.store, Registry: &subscribe.Registry{}, Encryption: encryption.New(encryption.Config{Keys: keys})})
		w.expectNoError("create a publisher", err)
		w.expectNoError("publish", publisher.Publish(ctx, cap.NoTx, outageTopic, secret))
	}})
}

func (p *process) outageSubscription() subscribe.Subscription {
	opts := []subscribe.Option{subscribe.Group("keys")}
	if p.durableBroker && p.seed%2 == 0 && len(p.middleware) == 0 {
		opts = append(opts, subscribe.BrokerRetry(1, time.Second))
	}
	return subscribe.To(outageTopic, func(_ context.Context, text string) error {
		p.locked(func() { p.afterKeyOutage = text })
		return nil
	}, opts...)
}

// checkEncryption verifies that no table has a readable body, and that the outage has not counted as an attempt.
func (w *world) checkEncryption() {
	if !w.encrypts {
		return
	}
	if w.afterKeyOutage != secret {
		w.violate(lostMessage, "after the outage of its key, the handler has got %q", w.afterKeyOutage)
	}
	for _, r := range slices.Concat(w.store.Records(storage.Outbox), w.store.Records(storage.Inbox)) {
		if bytes.Contains(r.Body, []byte(secret)) {
			w.violate(leakedSecret, "a message of %s is stored as plaintext", r.Topic)
		}
		commitFailed := strings.Contains(r.LastError, errStatement.Error()) // that does count
		if r.Topic == outageTopic && (r.Status != storage.Succeeded || r.Retries > 0 && !commitFailed) {
			w.violate(wronglyFailed, "the message that has waited for its key is %v after %d failed attempts: %s", r.Status, r.Retries, r.LastError)
		}
	}
}
