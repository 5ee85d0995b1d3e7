package operator

import (
	"cmp"
	"context"
	"slices"

	"github.com/capbus/gocap/internal/message/wire"
	"github.com/capbus/gocap/storage"
	"github.com/capbus/gocap/transport"
)

// A failed message that is sent after later ones of its key must not wait for them in a sibling subscription, where
// they may be retrying for its effect. So it is marked like a replayed one. A message that is sent in order is not.

// requeueUnsuccessful requeues the rows of a filter with ids and states. The overtaken ones come first, because they
// are the earlier ones of their keys.
func (c *change) requeueUnsuccessful(ctx context.Context, f Filter) (done []storage.ID, err error) {
	overtaken := f
	overtaken.IDs = slices.DeleteFunc(slices.Clone(f.IDs), func(id storage.ID) bool { return c.overridden[id] == nil })
	if f.Box == Published && len(overtaken.IDs) > 0 {
		done, err = c.store.Replay(ctx, overtaken, markResent)
		f.IDs = without(f.IDs, overtaken.IDs)
	}
	if err != nil || len(f.IDs) == 0 {
		return done, err
	}
	inOrder, err := c.store.Change(ctx, storage.Requeue, f)
	return append(done, inOrder...), err
}

// markResent keeps the mark of a replay that has failed, which may name a group.
func markResent(id storage.ID, encoded []byte) ([]byte, error) {
	headers, err := wire.DecodeHeaders(encoded)
	messageID := cmp.Or(headers[transport.HeaderID], id.String())
	if err != nil || wire.IsResent(messageID, headers) {
		return encoded, nil //nolint:nilerr // a row with damaged headers fails again by itself
	}
	headers[wire.HeaderReplayFor] = messageID
	return encodeLike(encoded, headers), nil
}
