package operator

import (
	"cmp"
	"context"
	"errors"
	"time"

	"github.com/capbus/gocap/internal/message/wire"
	"github.com/capbus/gocap/storage"
)

// ErrExpired means that a message was left unchanged, because no handler would get it.
var ErrExpired = errors.New("the message's lifetime has ended, so it would be skipped; publish a new message instead")

// pastLifetime goes by this process's clock, as a consumer does.
func pastLifetime(messageID string, headers []byte) bool {
	deadline, ok := wire.Deadline(messageID, headers)
	return ok && !deadline.After(time.Now())
}

// expiredReplays returns those of the rows that the change would replay after their lifetime.
func (c *change) expiredReplays(ctx context.Context, box Box, ids []storage.ID) (expired []storage.ID, _ error) {
	if len(ids) == 0 || c.action != ActionReplay && c.action != ActionRequeue {
		return nil, nil
	}
	for p := (storage.Page{Limit: storage.MaxPage, Content: true, HeaderPart: wire.HeaderExpires}); ; {
		l, err := c.store.List(ctx, Filter{Box: box, IDs: ids, States: []State{Succeeded}}, p)
		if err != nil {
			return nil, err
		}
		for _, row := range l.Rows {
			if pastLifetime(cmp.Or(row.MessageID, row.ID.String()), row.Headers) {
				expired = append(expired, row.ID)
			}
		}
		if p.After = l.Next; p.After == 0 {
			return expired, nil
		}
	}
}
