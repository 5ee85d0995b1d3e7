package bustest_test

import (
	"context"
	"sync"
	"testing"
	"testing/synctest"
	"time"

	"github.com/capbus/gocap/cap"
	"github.com/capbus/gocap/cap/captest"
	"github.com/capbus/gocap/internal/testkit/leaktest"
	"github.com/capbus/gocap/storage"
	"github.com/capbus/gocap/storage/memstore"
	"github.com/capbus/gocap/subscribe"
	"github.com/capbus/gocap/transport"
	"github.com/capbus/gocap/transport/memqueue"
)

func TestMain(m *testing.M) { leaktest.Main(m) }

// rig is a running bus and its adapters.
type rig struct {
	*cap.Bus

	t     *testing.T
	store *memstore.Store
	queue *memqueue.Queue
}

// running starts a bus that runs until the test ends. change may be nil.
func running(t *testing.T, change func(*cap.Options), subs ...subscribe.Subscription) *rig {
	t.Helper()
	r := &rig{t: t, store: memstore.New(memstore.Config{}), queue: memqueue.New(memqueue.Config{})}
	r.Bus = captest.NewWith(t, func(o *cap.Options) {
		o.Storage, o.Transport = r.store, r.queue
		if change != nil {
			change(o)
		}
	}, subs...)
	return r
}

// send delivers a message as another bus would. It is in the inbox when send returns.
func (r *rig) send(topic, id, body string) {
	r.t.Helper()
	m := &transport.Message{ID: id, Topic: topic, Body: []byte(body), Headers: map[string]string{transport.HeaderID: id, transport.HeaderTopic: topic}}
	if err := r.queue.Send(r.t.Context(), []*transport.Message{m})[0]; err != nil {
		r.t.Fatalf("send %s: %v", id, err)
	}
}

// records returns the inbox.
func (r *rig) records() []*storage.Record { return r.store.Records(storage.Inbox) }

// record returns the only row of the inbox.
func (r *rig) record() *storage.Record {
	r.t.Helper()
	recs := r.records()
	if len(recs) != 1 {
		r.t.Fatalf("%d rows in the inbox, want 1", len(recs))
	}
	return recs[0]
}

// elapse advances the time of a synctest bubble, and waits until its other goroutines block.
func elapse(d time.Duration) {
	time.Sleep(d)
	synctest.Wait()
}

func nothing(context.Context, string) error { return nil }
func number(context.Context, int) error     { return nil }

// tally counts what was handled, by what.
type tally struct {
	mu   sync.Mutex
	seen map[string]int
}

func (c *tally) add(what string) {
	c.mu.Lock()
	defer c.mu.Unlock()
	if c.seen == nil {
		c.seen = map[string]int{}
	}
	c.seen[what]++
}

func (c *tally) of(what string) int {
	c.mu.Lock()
	defer c.mu.Unlock()
	return c.seen[what]
}

func (c *tally) kinds() int {
	c.mu.Lock()
	defer c.mu.Unlock()
	return len(c.seen)
}

// handler counts payloads under a name.
func (c *tally) handler(name string) func(context.Context, string) error {
	return func(_ context.Context, s string) error {
		c.add(name + s)
		return nil
	}
}
