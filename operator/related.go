package operator

import (
	"cmp"
	"context"
	"fmt"
	"slices"
	"strconv"
	"sync"
	"time"

	"github.com/capbus/gocap/storage"
	"github.com/capbus/gocap/transport"
)

// relatedRows is the number of rows that one search by correlation id covers.
const relatedRows = 10_000

// Related returns, oldest first, the replies to m, the message that m replies to, and
// the messages that share its correlation id. m must have its headers. Correlation ids
// have no index, so the search covers a bounded number of rows. In a large table,
// these are the rows added around the time of m.
func (o *Operator) Related(ctx context.Context, m *Message) (Found, error) {
	var published Found
	var publishedErr error
	var outbox sync.WaitGroup
	outbox.Go(func() { published, publishedErr = o.relatedIn(ctx, Published, m) })
	received, err := o.relatedIn(ctx, Received, m)
	outbox.Wait()
	if err := cmp.Or(publishedErr, err); err != nil {
		return Found{}, err
	}
	found := merge(published, received)
	found.Messages = slices.DeleteFunc(found.Messages, func(r *Message) bool { return r.MessageID == m.MessageID })
	slices.SortStableFunc(found.Messages, func(a, b *Message) int { return a.AddedAt.Compare(b.AddedAt) })
	return found, nil
}

func (o *Operator) relatedIn(ctx context.Context, box Box, m *Message) (Found, error) {
	after, err := o.searchStart(ctx, box, m.AddedAt)
	if err != nil {
		return Found{}, fmt.Errorf("operator: related messages: %w", err)
	}
	var origin Found
	filters := []Filter{{Box: box, CorrelationID: storage.CleanError(m.MessageID)}}
	if id := storage.CleanError(m.Headers[transport.HeaderCorrelationID]); id != "" && id != m.MessageID {
		filters = append(filters, Filter{Box: box, CorrelationID: id})
		if origin, err = o.search(ctx, Page{Oldest: true}, Filter{Box: box, MessageID: id}); err != nil {
			return Found{}, err
		}
	}
	nearby, err := o.search(ctx, Page{Oldest: true, After: after}, filters...)
	nearby.Partial = nearby.Partial || after != ""
	return merge(origin, nearby), err
}

// searchStart returns a cursor somewhat before the rows added at a time, or none if the search
// can start at the oldest row. The margin is in rows, because at a high rate a margin in time
// would use up the whole search.
func (o *Operator) searchStart(ctx context.Context, box Box, at time.Time) (string, error) {
	const margin = relatedRows / 5
	first, _, err := o.firstRow(ctx, box, storage.Page{Oldest: true})
	if err != nil {
		return "", err
	}
	high, _, err := o.firstRow(ctx, box, storage.Page{})
	if err != nil || high-first < relatedRows {
		return "", err
	}
	low := first
	for high-low > margin {
		middle := low + (high-low)/2
		seq, added, err := o.firstRow(ctx, box, storage.Page{Oldest: true, After: middle})
		switch {
		case err != nil:
			return "", err
		case seq > 0 && added.Before(at):
			low = seq
		default:
			high = middle
		}
	}
	if low-margin <= first {
		return "", nil
	}
	return strconv.FormatInt(low-margin, 10), nil
}

// firstRow describes the first row of a page. seq is 0 if there is none.
func (o *Operator) firstRow(ctx context.Context, box Box, p storage.Page) (seq int64, added time.Time, err error) {
	p.Limit = 1
	l, err := o.store.List(ctx, Filter{Box: box}, p)
	if err != nil || len(l.Rows) == 0 {
		return 0, time.Time{}, err
	}
	return l.Rows[0].Position.Seq, l.Rows[0].AddedAt, nil
}
