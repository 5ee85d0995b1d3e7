package enginetest

import (
	"context"
	"strings"
	"sync/atomic"
	"testing"
	"testing/synctest"
	"time"

	"github.com/capbus/gocap/cap"
	"github.com/capbus/gocap/cap/internal/testrig"
	"github.com/capbus/gocap/subscribe"
	"github.com/capbus/gocap/transport"
)

const otherDatabaseRefusal = "these tables have never had the group test"

// countedQueue is a broker on which a function gives the consumers of each queue.
type countedQueue struct {
	remoteQueue

	count func(context.Context) (int, error)
}

func (q countedQueue) Consumers(ctx context.Context, _ transport.Source) (int, error) {
	return q.count(ctx)
}

// onCountedQueue returns a bus with new tables that is not started.
func onCountedQueue(t *testing.T, count func(context.Context) (int, error), subs ...subscribe.Subscription) *testrig.Rig {
	t.Helper()
	return testrig.New(t, cap.Options{Transport: countedQueue{remoteQueue{testrig.NewQueue()}, count}}, subs...)
}

func oneConsumer(context.Context) (int, error) { return 1, nil }

func TestGroupThatRunsOnOtherTablesIsRefused(t *testing.T) {
	t.Parallel()
	for name, start := range map[string]func(t *testing.T, r *testrig.Rig) *testrig.Rig{
		"default order": func(t *testing.T, r *testrig.Rig) *testrig.Rig { t.Helper(); return beside(t, r, on("a")) },
		"Ordered": func(t *testing.T, r *testrig.Rig) *testrig.Rig {
			t.Helper()
			return beside(t, r, on("a", subscribe.Ordered()))
		},
		"behind a wrapper": func(t *testing.T, r *testrig.Rig) *testrig.Rig {
			t.Helper()
			return r.Again(t, cap.Options{Transport: unwrappingTransport{r.Options().Transport}}, on("a"))
		},
		"the tables have had the group in another version": func(t *testing.T, r *testrig.Rig) *testrig.Rig {
			t.Helper()
			testrig.MustDo(t, r.Again(t, cap.Options{Version: "laptop"}, on("a")).Started(t).Stop(t.Context()))
			return beside(t, r, on("a"))
		},
	} {
		t.Run(name, func(t *testing.T) {
			t.Parallel()
			synctest.Test(t, func(t *testing.T) {
				wantRefusal(t, start(t, onCountedQueue(t, oneConsumer)), otherDatabaseRefusal)
			})
		})
	}
}

func TestShortStartStillNamesTheOtherTables(t *testing.T) {
	t.Parallel()
	synctest.Test(t, func(t *testing.T) {
		ctx, cancel := context.WithTimeout(t.Context(), 5*time.Second)
		defer cancel()
		if err := onCountedQueue(t, oneConsumer, on("a")).Start(ctx); err == nil || !strings.Contains(err.Error(), otherDatabaseRefusal) {
			t.Errorf("Start returned %v", err)
		}
	})
}

func TestNewTablesAreAcceptedAfterAKilledPredecessor(t *testing.T) {
	t.Parallel()
	synctest.Test(t, func(t *testing.T) {
		noticed := time.Now().Add(12 * time.Second) // three heartbeats
		onCountedQueue(t, func(context.Context) (int, error) {
			if time.Now().Before(noticed) {
				return 1, nil
			}
			return 0, nil
		}, on("a")).Started(t)
	})
}

func TestInstancesStartAtOnceOnNewTables(t *testing.T) {
	t.Parallel()
	synctest.Test(t, func(t *testing.T) {
		var r *testrig.Rig
		var counted atomic.Bool
		r = onCountedQueue(t, func(context.Context) (int, error) {
			if counted.Swap(true) {
				return 0, nil
			}
			// It overtakes the first instance, which has read the empty tables.
			beside(t, r, on("a")).Started(t) //nolint:contextcheck // another process
			return 1, nil
		})
		began := time.Now()
		beside(t, r, on("a")).Started(t)
		if took := time.Since(began); took >= 500*time.Millisecond {
			t.Errorf("Start took %s", took)
		}
	})
}

func TestKnownGroupIsNotCounted(t *testing.T) {
	t.Parallel()
	synctest.Test(t, func(t *testing.T) {
		var counts atomic.Int64
		r := onCountedQueue(t, func(context.Context) (int, error) { return int(counts.Add(1) - 1), nil }, on("a")).Started(t)
		beside(t, r, on("a")).Started(t)
		beside(t, r, on("another role")).Started(t)
		if n := counts.Load(); n != 1 {
			t.Errorf("the consumers were counted %d times", n)
		}
	})
}

func TestNewTablesAreAcceptedWhileTheBrokerDoesNotAnswer(t *testing.T) {
	t.Parallel()
	synctest.Test(t, func(t *testing.T) {
		r := onCountedQueue(t, func(ctx context.Context) (int, error) {
			<-ctx.Done()
			return 0, ctx.Err()
		}, on("a"), on("b", subscribe.Group("b")), on("c", subscribe.Group("c")))
		ctx, cancel := context.WithTimeout(t.Context(), 2*time.Second)
		defer cancel()
		testrig.MustDo(t, r.Start(ctx))
		testrig.MustDo(t, r.Stop(t.Context()))
	})
}
