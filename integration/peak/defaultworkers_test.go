package peak

import (
	"context"
	"database/sql"
	"fmt"
	"runtime"
	"sync/atomic"
	"testing"
	"time"

	"gorm.io/gorm"

	"github.com/capbus/gocap/cap"
	"github.com/capbus/gocap/integration/internal/harness"
	"github.com/capbus/gocap/internal/testkit/testenv"
	"github.com/capbus/gocap/internal/testkit/testwait"
	"github.com/capbus/gocap/subscribe"
)

// withDefaults replaces the subscription of start by one without options.
func withDefaults(handle func(context.Context, int64) error) func(*cap.Options) {
	return func(o *cap.Options) { o.Subscriptions = []subscribe.Subscription{harness.Subscribe("order", handle)} }
}

func eachPoolSize(t *testing.T, test func(s *service, size int)) {
	t.Helper()
	for _, size := range []int{4, 10, 20} {
		t.Run(fmt.Sprint(size), func(t *testing.T) {
			test(newService(t, harness.OpenStore(t, "postgres", harness.NewPostgres(t), size)), size)
		})
	}
}

// gocap cannot limit transactions on the plain pool, so only the number of workers keeps a connection free.
func TestDefaultWorkersThatNeedTwoConnectionsDoNotDeadlock(t *testing.T) {
	t.Parallel()
	eachPoolSize(t, func(s *service, size int) {
		plain := s.store.DB()
		handle := func(ctx context.Context, n int64) error {
			return plain.WithContext(ctx).Transaction(func(tx *gorm.DB) error {
				time.Sleep(20 * time.Millisecond)
				if err := plain.WithContext(ctx).Exec("SELECT 1").Error; err != nil {
					return err
				}
				return tx.Create(&effect{N: n}).Error
			})
		}
		if runtime.NumCPU() > size-2 { // each CPU gets a worker, so there only the inbox transaction is safe
			handle = s.record
		}
		s.start(handle, 1, withDefaults(handle))
		if got, want := s.bus.Options().Concurrency, max(runtime.NumCPU(), size-4); got != want {
			s.Errorf("%d workers, want %d", got, want)
		}
		s.publishMany(100)
		s.expectEffects()
	})
}

func TestGroupsDivideThePoolAmongTheirDefaultWorkers(t *testing.T) {
	t.Parallel()
	const size, groups = 20, 3
	s := newService(t, harness.OpenStore(t, "postgres", harness.NewPostgres(t), size))
	s.start(s.record, 1, func(o *cap.Options) {
		o.Subscriptions = []subscribe.Subscription{
			subscribe.To("a", s.record, subscribe.Group("first")), subscribe.To("b", s.record, subscribe.Group("first")),
			subscribe.To("c", s.record, subscribe.Group("first"), subscribe.OwnWorkers()), subscribe.To("d", s.record, subscribe.Group("second")),
		}
	})
	op, err := s.bus.Operator()
	harness.Must(t, err)
	instances, err := op.Instances(t.Context())
	if err != nil || len(instances) != 1 || len(instances[0].Subscriptions) != 4 {
		t.Fatalf("the instances are %+v, with the error %v", instances, err)
	}
	for _, sub := range instances[0].Subscriptions {
		if want := max(runtime.NumCPU(), (size-4)/groups); sub.Concurrency != want {
			t.Errorf("%s has %d workers, want %d", sub.Name, sub.Concurrency, want)
		}
	}
}

func TestDefaultWorkersLeaveConnectionsForThoseThatAreSet(t *testing.T) {
	t.Parallel()
	const size = 20
	for name, c := range map[string]struct {
		other []subscribe.Option
		want  int
	}{
		"own workers":        {[]subscribe.Option{subscribe.OwnWorkers(), subscribe.Concurrency(6)}, 10},
		"another group":      {[]subscribe.Option{subscribe.Group("other"), subscribe.Concurrency(6)}, 10},
		"the same workers":   {[]subscribe.Option{subscribe.Concurrency(6)}, 16},
		"more than the pool": {[]subscribe.Option{subscribe.OwnWorkers(), subscribe.Concurrency(100)}, 16},
	} {
		t.Run(name, func(t *testing.T) {
			t.Parallel()
			s := newService(t, harness.OpenStore(t, "postgres", harness.NewPostgres(t), size))
			s.start(s.record, 1, func(o *cap.Options) {
				o.Subscriptions = []subscribe.Subscription{harness.Subscribe("default", s.record), harness.Subscribe("set", s.record, c.other...)}
			})
			op, err := s.bus.Operator()
			harness.Must(t, err)
			instances, err := op.Instances(t.Context())
			harness.Must(t, err)
			workers := map[string]int{}
			for _, sub := range instances[0].Subscriptions {
				workers[sub.Name] = sub.Concurrency
			}
			if want := max(runtime.NumCPU(), c.want); workers["default"] != want {
				t.Errorf("the workers are %v, want %d by default", workers, want)
			}
		})
	}
}

func TestTimedRequestsKeepTheirRateBesideABacklogOfDefaultWorkers(t *testing.T) { //nolint:paralleltest // it measures real time
	testenv.Timed(t)
	eachPoolSize(t, func(s *service, size int) {
		var stopped atomic.Bool
		defer stopped.Store(true)
		handle := func(ctx context.Context, n int64) error {
			err := s.record(ctx, n)
			if !stopped.Load() {
				time.Sleep(20 * time.Millisecond)
			}
			return err
		}
		s.start(handle, 1, withDefaults(handle))
		pool, err := s.store.DB().DB()
		harness.Must(s.T, err)
		alone := s.requestsInTwoSeconds(pool, size/4)
		s.publishMany(6000)
		testwait.Eventually(s.T, "handlers run", func() bool { return s.handled.Load() > 20 })
		if beside := s.requestsInTwoSeconds(pool, size/4); beside < alone*8/10 {
			s.Errorf("%d requests beside the backlog, and %d without it", beside, alone)
		}
	})
}

func (s *service) requestsInTwoSeconds(pool *sql.DB, clients int) int64 {
	var done atomic.Int64
	end := time.Now().Add(2 * time.Second)
	harness.Concurrently(clients, clients, func(int) {
		for time.Now().Before(end) {
			_, err := pool.ExecContext(s.Context(), "SELECT pg_sleep(0.02)")
			harness.Must(s.T, err)
			done.Add(1)
		}
	})
	return done.Load()
}
