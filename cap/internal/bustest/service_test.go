package bustest

import (
	"context"
	"errors"
	"fmt"
	"slices"
	"strings"
	"sync"
	"testing"
	"testing/synctest"
	"time"

	"github.com/capbus/gocap/cap"
	"github.com/capbus/gocap/cap/captest"
	"github.com/capbus/gocap/internal/testkit/leaktest"
	"github.com/capbus/gocap/operator"
	"github.com/capbus/gocap/storage/memstore"
	"github.com/capbus/gocap/subscribe"
	"github.com/capbus/gocap/transport/memqueue"
)

func TestMain(m *testing.M) { leaktest.Main(m) }

// service is the tables and the broker of any number of instances.
type service struct {
	*testing.T

	store    *memstore.Store
	queue    *memqueue.Queue
	operator *operator.Operator
}

// inService runs a test in virtual time.
func inService(t *testing.T, test func(*service)) {
	t.Helper()
	synctest.Test(t, func(t *testing.T) {
		s := &service{T: t, store: memstore.New(memstore.Config{}), queue: memqueue.New(memqueue.Config{})}
		var err error
		s.operator, err = operator.New(s.store, operator.Config{})
		s.must(err)
		test(s)
	})
}

func (s *service) start(change func(*cap.Options), subs ...subscribe.Subscription) *cap.Bus {
	s.Helper()
	return captest.NewWith(s, func(o *cap.Options) {
		o.Storage, o.Transport, o.TenantHeader = s.store, s.queue, "tenant"
		if change != nil {
			change(o)
		}
	}, subs...)
}

func (s *service) as(name string) context.Context { return cap.ContextWithTenant(s.Context(), name) }

func (s *service) must(err error) {
	s.Helper()
	if err != nil {
		s.Fatal(err)
	}
}

func (s *service) wantError(got, want error) {
	s.Helper()
	if !errors.Is(got, want) {
		s.Errorf("got the error %v, want %v", got, want)
	}
}

// wantText checks that a value, as printed, contains a text.
func wantText[T any](s *service, got T, part string) {
	s.Helper()
	if !strings.Contains(fmt.Sprint(got), part) {
		s.Errorf("%q is missing from: %v", part, got)
	}
}

// received returns the only inbox row of a topic.
func (s *service) received(topic string) *operator.Message {
	s.Helper()
	l, err := s.operator.List(s.Context(), operator.Filter{Box: operator.Received, Topic: topic}, operator.Page{Content: true})
	if err != nil || len(l.Messages) != 1 {
		s.Fatalf("%s has %d inbox rows: %v", topic, len(l.Messages), err)
	}
	return l.Messages[0]
}

// pass lets time pass.
func pass(d time.Duration) {
	time.Sleep(d)
	synctest.Wait()
}

// journal records calls.
type journal struct {
	mu    sync.Mutex
	calls []string
}

func (j *journal) handle(_ context.Context, text string) error {
	j.mu.Lock()
	defer j.mu.Unlock()
	j.calls = append(j.calls, text)
	return nil
}

func (j *journal) missed(ctx context.Context) { _ = j.handle(ctx, "missed") }

// take returns the calls since it was last called.
func (j *journal) take() (calls []string) {
	j.mu.Lock()
	defer j.mu.Unlock()
	calls, j.calls = j.calls, nil
	return calls
}

func (s *service) wantCalls(j *journal, want ...string) {
	s.Helper()
	if got := j.take(); !slices.Equal(got, want) {
		s.Errorf("got the calls %q, want %q", got, want)
	}
}

func echo(_ context.Context, text string) (string, error) { return "re: " + text, nil }

// ask publishes a request, and returns its id.
func (s *service) ask(bus *cap.Bus, tenantName, text string) string {
	s.Helper()
	id := cap.NewID()
	s.must(bus.Publish(s.as(tenantName), cap.NoTx, "ask", text, cap.WithID(id), cap.WithReplyTo("answer")))
	return id
}
