package recovery

import (
	"context"
	"errors"
	"fmt"
	"io"
	"log/slog"
	"os"
	"os/signal"
	"slices"
	"strconv"
	"strings"
	"sync"
	"syscall"
	"testing"
	"time"

	"github.com/capbus/gocap/cap"
	"github.com/capbus/gocap/integration/internal/harness"
	"github.com/capbus/gocap/internal/testkit/testenv"
	"github.com/capbus/gocap/subscribe"
	"github.com/capbus/gocap/transport/memqueue"
)

const quietSignal = syscall.SIGUSR1

// swarmChild places orders until quietSignal, and handles them until its standard input ends.
func swarmChild() {
	ctx := context.Background()
	var db swarmDB
	for _, d := range swarmDBs() {
		if d.name == os.Getenv("GOCAP_TEST_KIND") {
			db = d
		}
	}
	store, err := harness.Open(db.name, os.Getenv("GOCAP_TEST_DB"), 4)
	harness.Check(err)
	defer store.Close() //nolint:errcheck // the process ends
	s := &harness.Service{Store: store, Queue: memqueue.New(memqueue.Config{})}
	s.Bus, err = cap.New(cap.Options{
		Storage: store, Transport: s.Queue, Registry: &subscribe.Registry{}, Subscriptions: swarmSubscriptions(s, db),
		Logger:         slog.New(slog.NewTextHandler(harness.LogOutput(), &slog.HandlerOptions{Level: slog.LevelWarn})),
		FallbackWindow: swarmWindow, PollInterval: 200 * time.Millisecond, Concurrency: 3,
		UseStorageLock: os.Getenv("GOCAP_SWARM_LOCK") == "1",
	})
	harness.Check(err)
	harness.Check(testenv.Started(ctx, s.Bus))
	loading, quiet := signal.NotifyContext(ctx, quietSignal)
	defer quiet()
	var wg sync.WaitGroup
	swarmLoad(loading, s, db, &wg, swarmPause())
	harness.Println("loaded")
	_, err = io.Copy(io.Discard, os.Stdin)
	harness.Check(err)
	wg.Wait()
	harness.Check(s.Bus.Stop(ctx))
}

func swarmPause() time.Duration {
	d, err := time.ParseDuration(os.Getenv("GOCAP_SWARM_PAUSE"))
	if err != nil {
		return 20 * time.Millisecond
	}
	return d
}

// exclusively notes it when another live process handles the same order.
func exclusively(ctx context.Context, s *harness.Service, db swarmDB, id string, f func() error) error {
	begun := time.Now()
	err := markRunning(ctx, s, db, id)
	if err == nil {
		err = f()
	}
	free := s.Store.DB().WithContext(context.WithoutCancel(ctx))
	err = errors.Join(err, free.Exec("DELETE FROM working WHERE id = ? AND pid = ?", id, os.Getpid()).Error)
	// Excuse a run that was cancelled or slow: it may have lost its lease, and another
	// process may have started the order before this one noticed. The run lasts until its mark is deleted.
	if ctx.Err() != nil || time.Since(begun) > swarmWindow/6 {
		err = errors.Join(err, free.Exec("INSERT INTO cut VALUES (?, ?)", id, os.Getpid()).Error)
	}
	return err
}

func markRunning(ctx context.Context, s *harness.Service, db swarmDB, id string) error {
	pool := s.Store.DB().WithContext(ctx)
	put := pool.Exec(db.put, id, os.Getpid())
	if put.Error != nil || put.RowsAffected > 0 {
		return put.Error
	}
	var pid int
	if err := pool.Raw("SELECT pid FROM working WHERE id = ?", id).Scan(&pid).Error; err != nil {
		return err
	}
	if pid != 0 && alive(pid) {
		note := fmt.Sprintf("order %s is handled by %d while %d handles it", id, os.Getpid(), pid)
		if err := pool.Exec("INSERT INTO violations VALUES (?, ?, ?)", note, id, pid).Error; err != nil {
			return err
		}
	}
	return pool.Exec("UPDATE working SET pid = ? WHERE id = ?", os.Getpid(), id).Error
}

func swarmSubscriptions(s *harness.Service, db swarmDB) []subscribe.Subscription {
	return []subscribe.Subscription{
		harness.RecordEffects(),
		subscribe.To("order.placed", func(ctx context.Context, o harness.Order) error {
			return exclusively(ctx, s, db, o.ID, func() error {
				return s.Store.DB().WithContext(ctx).Exec("INSERT INTO handled VALUES (?)", o.ID).Error
			})
		}, subscribe.Group("handled")),
	}
}

// swarm starts and kills the processes.
type swarm struct {
	t        *testing.T
	db       swarmDB
	dsn      string
	env      []string
	children []*harness.Child
}

func (s *swarm) start() {
	s.t.Helper()
	child := harness.StartChild(s.t, "swarm", append(s.env, "GOCAP_TEST_KIND="+s.db.name, "GOCAP_TEST_DB="+s.dsn)...)
	child.Expect("loaded")
	s.children = append(s.children, child)
}

func (s *swarm) kill(i int) {
	s.t.Helper()
	s.children[i].Kill()
	s.children = slices.Delete(s.children, i, i+1)
}

// quiet ends the load.
func (s *swarm) quiet() {
	for _, c := range s.children {
		c.Signal(quietSignal)
	}
}

// stop shuts the children down cleanly.
func (s *swarm) stop() {
	for _, c := range s.children {
		harness.Must(s.t, c.Wait())
	}
}

var errSwarm = errors.New("swarm")

// swarmBacklog is how many rows may wait before no more orders are placed: on a
// machine that cannot keep up, the time of an order would be that of the queue
// before it, not that of a takeover.
const swarmBacklog = 300

// alive reports whether a process exists and is not stopped.
func alive(pid int) bool {
	stat, err := os.ReadFile("/proc/" + strconv.Itoa(pid) + "/stat")
	return err == nil && !strings.Contains(string(stat), ") Z ") && !strings.Contains(string(stat), ") T ")
}

func backlog(ctx context.Context, s *harness.Service, db swarmDB) (n int) {
	both := "SELECT (SELECT count(*) FROM cap_published WHERE " + db.waits + ") + (SELECT count(*) FROM cap_received WHERE " + db.waits + ")"
	if err := s.Store.DB().WithContext(ctx).Raw(both).Scan(&n).Error; err != nil && ctx.Err() == nil {
		fmt.Fprintln(os.Stderr, "child: backlog:", err)
	}
	return n
}

// swarmLoad places orders until quiet, some of which are rolled back.
func swarmLoad(ctx context.Context, s *harness.Service, db swarmDB, wg *sync.WaitGroup, pause time.Duration) {
	for range 2 {
		wg.Go(func() {
			for n := 0; ctx.Err() == nil; n++ {
				for n%10 == 9 && backlog(ctx, s, db) > swarmBacklog {
					time.Sleep(pause)
				}
				id := cap.NewID() // pids come again
				var err error
				if n%7 == 6 {
					err = s.Place(ctx, "rolled-back-"+id, errSwarm)
				} else {
					err = s.Place(ctx, id, nil)
				}
				if err != nil && !errors.Is(err, errSwarm) && ctx.Err() == nil {
					fmt.Fprintln(os.Stderr, "child: place:", err)
				}
				select {
				case <-ctx.Done():
				case <-time.After(pause):
				}
			}
		})
	}
}
