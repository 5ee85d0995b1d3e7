package peak

import (
	"context"
	"sync"
	"testing"
	"time"

	"github.com/capbus/gocap/integration/internal/harness"
	"github.com/capbus/gocap/internal/testkit/testenv"
	"github.com/capbus/gocap/internal/testkit/testwait"
)

// sessions is a set of PostgreSQL's process ids. It is safe for concurrent use.
type sessions struct {
	mu   sync.Mutex
	pids map[int]bool
}

func (s *sessions) add(pid int) {
	s.mu.Lock()
	defer s.mu.Unlock()
	s.pids[pid] = true
}

func (s *sessions) clear() {
	s.mu.Lock()
	defer s.mu.Unlock()
	clear(s.pids)
}

func (s *sessions) count() int {
	s.mu.Lock()
	defer s.mu.Unlock()
	return len(s.pids)
}

// crowdWithReads starts clients that publish nothing, and returns the sessions that they get.
func (s *service) crowdWithReads(clients int) *sessions {
	seen := &sessions{pids: map[int]bool{}}
	var all sync.WaitGroup
	s.Cleanup(all.Wait)
	for range clients {
		all.Go(func() {
			for s.Context().Err() == nil {
				var pid int
				// A cancelled statement would cost the pool its connection.
				read := s.db.WithContext(context.WithoutCancel(s.Context())).Raw("SELECT pg_backend_pid() FROM pg_sleep(?)", hold.Seconds())
				if err := read.Scan(&pid).Error; err != nil {
					s.Errorf("a request has failed: %v", err)
					return
				}
				seen.add(pid)
			}
		})
	}
	return seen
}

// A connection that stayed with idle handlers for a whole peak would outlive the pool's limit on its lifetime.
func TestRequestsGetTheConnectionThatHandlersNoLongerUse(t *testing.T) {
	t.Parallel()
	testenv.Full(t)
	for _, kind := range []string{"postgres", "pgx"} {
		t.Run(kind, func(t *testing.T) {
			t.Parallel()
			s := newService(t, open(t, kind, nil))
			s.start(s.record, 1)
			seen := s.crowdWithReads(10 * conns)
			shared := s.store.MaxTx() + 1 // without the one for heartbeats
			testwait.Eventually(t, "the peak has begun", func() bool { return seen.count() >= shared-1 })
			s.publishMany(3)
			testwait.Eventually(t, "the messages are handled", func() bool { return s.handled.Load() == 3 })
			time.Sleep(10 * time.Second) // the handlers' places in the pool's queue still bring other connections
			seen.clear()
			testwait.Eventually(t, "requests have had every connection", func() bool { return seen.count() >= shared })
			harness.Stop(t, s.bus)
		})
	}
}
