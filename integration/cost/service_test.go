package cost

import (
	"context"
	"slices"
	"sync/atomic"
	"testing"
	"time"

	"github.com/capbus/gocap/cap"
	"github.com/capbus/gocap/integration/internal/harness"
	"github.com/capbus/gocap/internal/testkit/testenv"
	"github.com/capbus/gocap/internal/testkit/testwait"
	"github.com/capbus/gocap/storage"
	"github.com/capbus/gocap/subscribe"
	"github.com/capbus/gocap/transport/memqueue"
)

// These subscriptions are no siblings.
const (
	ledger = "ledger" // it holds a key after a failure
	absent = "absent" // no instance has it any more
)

// A message with the body slow takes handlerTime. That keeps an instance from reading ahead, which would save reads only on a quick machine.
const (
	slow        = "slow"
	handlerTime = 20 * time.Millisecond
)

// service is an instance whose handlers count their calls.
type service struct {
	*cap.Bus

	handled atomic.Int64
	want    int // calls
}

// start runs an instance with a number of siblings. It has default options, but polls only at its start.
func start(t *testing.T, store storage.Storage, siblings, want int, more ...subscribe.Subscription) *service {
	t.Helper()
	s := &service{want: want}
	subs := append(slices.Clone(more), subscribe.To(ledger, s.handle, subscribe.Ordered(), subscribe.HoldOnFailure()))
	for n := range siblings {
		subs = append(subs, subscribe.To(sibling(n), s.handle))
	}
	opts := harness.Options(store, memqueue.New(memqueue.Config{}))
	opts = cap.Options{
		Storage: withoutClockCheck{store}, Transport: opts.Transport, Registry: opts.Registry, Logger: opts.Logger, DefaultGroupName: group, Subscriptions: subs,
		PollInterval: harness.Never, FallbackWindow: 3 * harness.Never, StallTimeout: time.Hour,
	}
	var err error
	s.Bus, err = cap.New(opts)
	harness.Must(t, err)
	harness.Must(t, testenv.Started(t.Context(), s.Bus))
	return s
}

func (s *service) handle(_ context.Context, body string) error {
	if body == slow {
		time.Sleep(handlerTime)
	}
	s.handled.Add(1)
	return nil
}

// finish stops the instance once it has handled enough messages, and returns their number.
func (s *service) finish(t *testing.T) int {
	t.Helper()
	count := func() int { return int(s.handled.Load()) }
	testwait.WhileProgressing(t, "the messages are handled", count, func() bool { return count() >= s.want })
	harness.Stop(t, s.Bus)
	return count()
}

// withoutClockCheck is a storage in which the check of the database's clock finds nothing. That check runs in the
// background after a start, and reads up to 10,000 rows.
type withoutClockCheck struct{ storage.Storage }

func (s withoutClockCheck) Unwrap() storage.Storage { return s.Storage }

func (s withoutClockCheck) List(ctx context.Context, f storage.Filter, p storage.Page) (storage.Listing, error) {
	if slices.Equal(f.States, []storage.State{storage.StateScheduled}) && f.Group == "" {
		return storage.Listing{}, nil
	}
	return s.Storage.List(ctx, f, p)
}

// withoutScans is a storage in which the periodic scan of all keys finds nothing, and so costs nothing.
type withoutScans struct {
	storage.Storage

	firstPage bool // it finds the first keys of each subscription, which a backlog needs to start
}

func (s withoutScans) Unwrap() storage.Storage { return s.Storage }

func (s withoutScans) Join(ctx context.Context, in storage.Instance) (storage.Member, error) {
	m, err := s.Storage.Join(ctx, in)
	return memberWithoutScans{m, s.firstPage}, err
}

type memberWithoutScans struct {
	storage.Member

	firstPage bool
}

func (m memberWithoutScans) Unwrap() storage.Member { return m.Member }

func (m memberWithoutScans) hides(q storage.HeadQuery) bool {
	return len(q.Keys) == 0 && (q.After != "" || !m.firstPage)
}

func (m memberWithoutScans) Heads(ctx context.Context, q storage.HeadQuery) ([]storage.Head, error) {
	if m.hides(q) {
		return nil, nil
	}
	return m.Member.Heads(ctx, q)
}

func (m memberWithoutScans) LoadHeads(ctx context.Context, queries []storage.HeadQuery, maxBytes int) ([][]storage.Head, []*storage.Record, error) {
	if loader, ok := m.Member.(storage.HeadLoader); ok && !slices.ContainsFunc(queries, m.hides) {
		return loader.LoadHeads(ctx, queries, maxBytes)
	}
	return nil, nil, nil
}

// Backlog has a lower limit than Options.MaxOrderedBacklog. A receiver counts up to that limit once in thousands of
// messages, so its first count would outweigh the few messages of a test.
func (m memberWithoutScans) Backlog(ctx context.Context, q storage.BacklogQuery) (int, error) {
	q.Limit = min(q.Limit, 1000)
	return m.Member.Backlog(ctx, q)
}
