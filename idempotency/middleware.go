package idempotency

import (
	"context"
	"errors"
	"fmt"
	"reflect"
	"time"

	"github.com/capbus/gocap/internal/payload"
	"github.com/capbus/gocap/internal/sharedcall"
	"github.com/capbus/gocap/subscribe"
	"github.com/capbus/gocap/transport"
)

// progressWait is how long a message whose key is in progress waits for its next
// try.
const progressWait = time.Second

// KeyFunc returns the idempotency key of a message. An error fails the attempt.
type KeyFunc func(ctx context.Context, m *transport.Message) (string, error)

// Middleware skips the handler if the message's key was already processed. Keys are
// scoped to group and subscriber, so subscriptions can share a tracker, and a renamed
// one starts empty. A key in progress snoozes the message for a second without counting
// an attempt. An empty key fails it permanently with ErrNoKey.
//
// A handler that writes, publishes or replies in the inbox transaction needs gormtracker
// with Config.Tx. Any other tracker keeps the key when the commit fails, so the retry is
// skipped and the writes are lost. With such a tracker, messages that would share that
// transaction, in a batch or by SharedTx, run again one at a time.
//
//	subscribe.With(idempotency.Middleware(tracker, idempotency.MessageID))
func Middleware(t Tracker, key KeyFunc) subscribe.Middleware {
	if t == nil || key == nil {
		return nil // With and Validate report it
	}
	joiner, ok := t.(TxJoiner)
	rollsBack := ok && joiner.JoinsTx()
	return func(next subscribe.Handler) subscribe.Handler {
		return subscribe.HandlerFunc(func(ctx context.Context, m *transport.Message) error {
			k, err := key(ctx, m)
			if err != nil {
				return err
			}
			if k == "" {
				return subscribe.Reject(fmt.Errorf("idempotency: message %s of topic %s: %w", m.ID, m.Topic, ErrNoKey))
			}
			err = t.Once(ctx, scoped(ctx, k), func(ctx context.Context) error {
				if err := next.Handle(ctx, m); err != nil || rollsBack {
					return err
				}
				return sharedcall.AloneInTx(ctx) // the key would outlast a rollback for another message
			})
			if errors.Is(err, ErrInProgress) {
				return fmt.Errorf("%w (%w)", err, subscribe.Snooze(progressWait))
			}
			return err
		})
	}
}

// scoped begins the key with group and subscriber, so that no two of them can
// make the same out of different parts.
func scoped(ctx context.Context, key string) string {
	info, _ := subscribe.InfoFromContext(ctx)
	return fmt.Sprintf("%d:%s%d:%s%s", len(info.Group), info.Group, len(info.Subscriber), info.Subscriber, key)
}

// MessageID is a KeyFunc that uses the topic and id. It does not detect an event that is
// published again under a new id; see JSONKey.
func MessageID(_ context.Context, m *transport.Message) (string, error) {
	if m.ID == "" {
		return "", nil
	}
	return fmt.Sprintf("%d:%s%s", len(m.Topic), m.Topic, m.ID), nil
}

// JSONKey returns a KeyFunc that reads a business key, such as an order number, from a
// JSON body, as a handler of T would get it. Topic and id are not part of the key. A body
// that does not decode as T fails the message permanently.
func JSONKey[T any](key func(body T) string) KeyFunc {
	if key == nil {
		return nil
	}
	decoder := payload.NewDecoder(reflect.TypeFor[T](), transport.JSON)
	return func(ctx context.Context, m *transport.Message) (string, error) {
		var body T
		if err := decoder.Decode(m, payload.LimitFromContext(ctx), &body); err != nil {
			return "", subscribe.Undecodable(fmt.Errorf("idempotency: key of message %s of topic %s: %w", m.ID, m.Topic, err))
		}
		return key(body), nil
	}
}
