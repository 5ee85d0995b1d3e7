package nats

import (
	"context"
	"fmt"
	"slices"
	"sync"

	"github.com/nats-io/nats.go/jetstream"
)

// search is a call of sequenceBeforeFirst.
type search struct {
	streamIdentity

	patterns []string
	after    uint64
	result   uint64
}

// searchOnce keeps a result for the next attempt of a checkpoint, because it stays valid. On a slow link,
// a running instance would otherwise save its position during every attempt.
func (g *group) searchOnce(ctx context.Context, last *search, next search, log jetstream.StreamState) (_ uint64, err error) {
	if !last.sameAs(next.streamIdentity) || !slices.Equal(last.patterns, next.patterns) || last.after > next.after {
		if next.result, err = g.sequenceBeforeFirst(ctx, log, next.patterns, next.after); err != nil {
			return 0, err
		}
		*last = next
	}
	return max(last.result, next.after), nil
}

// maxSearches limits the simultaneous requests of sequenceBeforeFirst, because each answer has a whole message.
const maxSearches = 8

// sequenceBeforeFirst returns a sequence up to which the stream has no message of the patterns after another.
func (g *group) sequenceBeforeFirst(ctx context.Context, log jetstream.StreamState, patterns []string, after uint64) (uint64, error) {
	get := "STREAM.MSG.GET." + g.cfg.Stream
	if isDenied(checkPermission(ctx, g.js.Conn(), jetstream.DefaultAPIPrefix+get)) {
		return max(log.FirstSeq, 1) - 1, nil
	}
	before := log.LastSeq
	for filters := range slices.Chunk(limitFilters(g.filters(patterns...)), maxSearches) {
		firsts := make([]struct{ Message struct{ Seq uint64 } }, len(filters))
		errs := make([]error, len(filters))
		var requests sync.WaitGroup
		for i, filter := range filters {
			requests.Go(func() {
				errs[i] = request(ctx, g.js, get, fmt.Appendf(nil, `{"seq":%d,"next_by_subj":%q}`, after+1, filter), &firsts[i])
			})
		}
		requests.Wait()
		for i, err := range errs {
			if err == nil {
				before = min(before, firsts[i].Message.Seq-1)
			} else if !hasCode(err, jetstream.JSErrCodeMessageNotFound) {
				return 0, err
			}
		}
	}
	return before, nil
}
