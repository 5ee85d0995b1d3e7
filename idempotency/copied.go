package idempotency

import (
	"cmp"
	"context"
	"crypto/sha256"
	"fmt"

	"github.com/capbus/gocap/idempotency/internal/tenantkey"
	"github.com/capbus/gocap/internal/bridge/handlercall"
	"github.com/capbus/gocap/internal/message/wire"
	"github.com/capbus/gocap/subscribe"
	"github.com/capbus/gocap/transport"
)

// checkCopiedID is called once a message's key is processed. If that key is an id which the sender may have
// copied from another message, it also tracks the body, and rejects a skipped message whose body is new. An inbox
// makes that comparison itself.
func checkCopiedID(ctx context.Context, t Tracker, m *transport.Message, key string, handled bool) error {
	topic := wire.ArrivedOn(m.Headers)
	if topic == "" && handled || m.Headers[transport.HeaderSentTime] == "" || handlercall.HasInbox(ctx) {
		return nil
	}
	if byID, _ := MessageID(ctx, m); key != byID {
		return nil
	}
	if compare, err := tracksBodies(ctx, t, key, topic != "", handled); !compare {
		return err
	}
	return tenantkey.Once(ctx, t, scoped(ctx, fmt.Sprintf("body %x of %s", sha256.Sum256(m.Body), key)), func(context.Context) error {
		if handled {
			return nil
		}
		return subscribe.Reject(fmt.Errorf("idempotency: message %s has arrived on %q with the id of a processed message, and may have another body; "+
			"if its sender copies headers, add that topic to Options.ForeignTopics and retry it; otherwise it is a duplicate", m.ID, cmp.Or(topic, m.Topic)))
	})
}

// tracksBodies reports whether the body of a message is to be compared. That of an original, which has no mark of
// arrival, is compared only if a copy of its headers has been handled in its place.
func tracksBodies(ctx context.Context, t Tracker, key string, isCopy, handled bool) (bool, error) {
	takenByCopy := scoped(ctx, "a copy of "+key)
	switch {
	case !isCopy:
		return t.HasProcessed(ctx, takenByCopy)
	case handled:
		err := t.MarkAsProcessed(ctx, takenByCopy)
		return err == nil, err
	}
	return true, nil
}
