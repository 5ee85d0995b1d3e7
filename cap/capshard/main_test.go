package capshard_test

import (
	"context"
	"errors"
	"fmt"
	"log/slog"
	"slices"
	"strings"
	"sync"
	"sync/atomic"
	"testing"
	"testing/synctest"
	"time"

	"github.com/capbus/gocap/cap"
	"github.com/capbus/gocap/cap/capshard"
	"github.com/capbus/gocap/internal/testkit/faultstore"
	"github.com/capbus/gocap/internal/testkit/leaktest"
	"github.com/capbus/gocap/storage"
	"github.com/capbus/gocap/storage/memstore"
	"github.com/capbus/gocap/subscribe"
	"github.com/capbus/gocap/transport/memqueue"
)

func TestMain(m *testing.M) { leaktest.Main(m) }

// service has the shards a and b. Its directory knows the tenants of those names.
type service struct {
	*capshard.Set

	t         *testing.T
	cfg       capshard.Config
	directory sync.Map
	down      atomic.Bool // shard b

	mu      sync.Mutex
	handled []string
}

func newService(t *testing.T) *service {
	t.Helper()
	s := &service{t: t}
	s.directory.Store("a", "a")
	s.directory.Store("b", "b")
	s.cfg = capshard.Config{
		Options: cap.Options{
			Storage: memstore.New(memstore.Config{}), Transport: memqueue.New(memqueue.Config{}), Registry: &subscribe.Registry{},
			DefaultGroupName: "test", TenantHeader: "tenant", FailedRetryCount: 2, Logger: slog.New(slog.DiscardHandler),
		},
		Shards: map[string]storage.Storage{
			"a": memstore.New(memstore.Config{}),
			"b": faultstore.Wrap(memstore.New(memstore.Config{}), faultstore.Hooks{Before: func(context.Context, faultstore.Call) error {
				if s.down.Load() {
					return errors.New("connection refused")
				}
				return nil
			}}),
		},
		ShardOfTenant: s.lookUp,
	}
	return s
}

func (s *service) lookUp(_ context.Context, tenant string) (string, error) {
	shard, ok := s.directory.Load(tenant)
	if !ok {
		return "", errors.New("no such tenant")
	}
	return shard.(string), nil
}

func (s *service) start(subs ...subscribe.Subscription) {
	s.t.Helper()
	s.cfg.Options.Subscriptions = subs
	set, err := capshard.New(s.cfg)
	must(s.t, err)
	must(s.t, set.Start(s.t.Context()))
	s.t.Cleanup(func() { must(s.t, set.Stop(context.WithoutCancel(s.t.Context()))) })
	s.Set = set
	pass(time.Second)
}

func (s *service) handle(ctx context.Context, text string) error {
	s.mu.Lock()
	defer s.mu.Unlock()
	s.handled = append(s.handled, capshard.NameFromContext(ctx)+":"+text)
	return nil
}

func (s *service) publish(tenant, text string, opts ...cap.PublishOption) {
	s.t.Helper()
	must(s.t, s.Home().Publish(cap.ContextWithTenant(s.t.Context(), tenant), cap.NoTx, "order", text, opts...))
	synctest.Wait()
}

// want lets time pass, and checks what was handled since its last call.
func (s *service) want(after time.Duration, handled ...string) {
	s.t.Helper()
	pass(after)
	s.mu.Lock()
	defer s.mu.Unlock()
	if !slices.Equal(s.handled, handled) {
		s.t.Fatalf("handled %q, want %q", s.handled, handled)
	}
	s.handled = nil
}

func (s *service) homeRows(states ...storage.State) storage.Listing {
	s.t.Helper()
	found, err := s.cfg.Options.Storage.List(s.t.Context(), storage.Filter{Box: storage.Inbox, States: states}, storage.Page{Limit: 100, Content: true})
	must(s.t, err)
	return found
}

func pass(d time.Duration) {
	time.Sleep(d)
	synctest.Wait()
}

func must(tb testing.TB, err error) {
	tb.Helper()
	if err != nil {
		tb.Fatal(err)
	}
}

func wantText(tb testing.TB, got any, part string) {
	tb.Helper()
	if !strings.Contains(fmt.Sprint(got), part) {
		tb.Fatalf("%v lacks %q", got, part)
	}
}
