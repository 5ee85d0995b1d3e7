package processor

import (
	"context"
	"slices"
	"time"

	"github.com/capbus/gocap/internal/engine"
	"github.com/capbus/gocap/internal/util/notify"
	"github.com/capbus/gocap/storage"
)

// PollKeys polls distinct keys at once, ahead of those that wait for capacity, and passes their rows to
// admit instead of the Taker. It returns the keys that have a row in flight, here or in another instance.
func (o *Order) PollKeys(
	ctx context.Context, lease *engine.Lease, l KeyLane, keys []string, admit func(*engine.Lease, []*storage.Record),
) (active map[string]bool, err error) {
	defer o.lockPolling()()
	defer notify.Signal(o.wake) // for the requests that are scheduled again
	queue := queueKey{l.Group, l.Subscriber}
	list := make([]*request, len(keys))
	o.mu.Lock()
	for i, key := range keys {
		list[i] = o.state(queue).requests.remove(key)
	}
	o.mu.Unlock()
	p := pollOfKeys(&l, list, min(l.Run, l.Limit/len(keys)))
	_, err = o.poll(ctx, lease, []*queuePoll{p}, admit)
	o.requestAgain(p, err)
	active = make(map[string]bool, len(p.found))
	o.mu.Lock()
	defer o.mu.Unlock()
	for key, f := range p.found {
		s := o.state(queue)
		_, busy := s.busy[key]
		active[key] = busy || f.what == foreign || f.what != notYet && s.requests.byKey[key] != nil
	}
	return active, err
}

// KeysWait reports whether a key of a queue that has no row in flight has waited at least that long for its poll.
func (o *Order) KeysWait(group, subscriber string, atLeast time.Duration) bool {
	o.mu.Lock()
	defer o.mu.Unlock()
	s, before := o.state(queueKey{group, subscriber}), time.Now().Add(-atLeast)
	return slices.ContainsFunc(s.requests.order, func(a *request) bool {
		_, busy := s.busy[a.key]
		return !busy && a.at.Before(before)
	})
}

// lockPolling uses a channel, because a wait for a mutex would stop the clock of a synctest bubble.
func (o *Order) lockPolling() (unlock func()) {
	o.polling <- struct{}{}
	return func() { <-o.polling }
}

// remove takes the request for a key off, or returns a new one.
func (s *requests) remove(key string) *request {
	a := s.byKey[key]
	if a == nil {
		a = new(requestNow())
		a.key = key
		return a
	}
	s.drop(a)
	return a
}
