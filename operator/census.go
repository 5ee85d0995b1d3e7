package operator

import (
	"context"
	"fmt"
	"slices"
	"time"

	"github.com/capbus/gocap/storage"
)

// Census holds the numbers of all messages that have not succeeded. It never changes, so that several
// readers can share it; see WithCensus.
type Census struct {
	// At is when the count began.
	At time.Time

	counts         map[Box]Counts
	bySubscription bool // the lines of the inbox have a subscriber
}

// Census counts in one pass, up to storage.MaxCount messages for each box and state. That can take
// seconds, and only the context limits the time.
func (o *Operator) Census(ctx context.Context) (_ *Census, err error) {
	c := &Census{At: time.Now(), counts: map[Box]Counts{}}
	for _, box := range []Box{Received, Published} {
		count := o.store.Count
		if inspector, ok := storage.As[storage.SubscriptionInspector](o.storage); ok && box == Received {
			count = inspector.CountBySubscription
			c.bySubscription = true
		}
		if c.counts[box], err = count(ctx, storage.CountQuery{Box: box, Most: storage.MaxCount, SkipSucceeded: true}); err != nil {
			return nil, fmt.Errorf("operator: census: %w", err)
		}
	}
	return c, nil
}

// Total returns how many messages were counted.
func (c *Census) Total() (total int) {
	for _, line := range slices.Concat(c.counts[Received].Lines, c.counts[Published].Lines) {
		total += line.Rows
	}
	return total
}

// WithCensus returns a copy whose Stats takes its counts from c, unless that is nil. All else is still read anew.
func (o *Operator) WithCensus(c *Census) *Operator {
	counted := *o
	counted.census = c
	return &counted
}
