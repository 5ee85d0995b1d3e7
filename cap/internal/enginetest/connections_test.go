package enginetest

import (
	"context"
	"sync"
	"testing"
	"testing/synctest"
	"time"

	"github.com/capbus/gocap/cap"
	"github.com/capbus/gocap/cap/internal/testrig"
	"github.com/capbus/gocap/internal/sqltx/pool/connlimit"
	"github.com/capbus/gocap/internal/testkit/faultstore"
	"github.com/capbus/gocap/subscribe"
)

func TestEnginesAndHealthShareTheLimitOfConnections(t *testing.T) {
	t.Parallel()
	for limit, want := range map[int]int{0: 3, 2: 2} {
		synctest.Test(t, func(t *testing.T) {
			var mu sync.Mutex
			var open, most int
			add := func(n int) {
				mu.Lock()
				defer mu.Unlock()
				open += n
				most = max(most, open)
			}
			store := faultstore.Wrap(testrig.NewStore(), faultstore.Hooks{Before: func(ctx context.Context, c faultstore.Call) error {
				if c.Method == "Begin" || c.Method == "Append" || c.Method == "Commit" || c.Method == "Leave" {
					return nil
				}
				return connlimit.Do(ctx, func() error { add(1); testrig.Pause(time.Millisecond); add(-1); return nil })
			}})
			j := testrig.NewJournal()
			var subs []subscribe.Subscription
			for _, group := range testrig.Names("group", 10) {
				subs = append(subs, subscribe.To("t", j.Handler, subscribe.Group(group)))
			}
			r := testrig.Running(t, cap.Options{Storage: store, EngineConnections: limit}, subs...)
			testrig.PublishNumbers(t, r, "t", 100, 0)
			if h := r.Health(t.Context()); !h.OK || !r.Ready(t.Context()) {
				t.Errorf("Health is %+v", h)
			}
			testrig.Elapse(2 * time.Minute)
			mu.Lock()
			defer mu.Unlock()
			if most != want || len(j.All()) != 1000 {
				t.Errorf("%d messages were handled with up to %d calls at once, want %d", len(j.All()), most, want)
			}
		})
	}
}

func TestHealthWaitsOnlyOnceBehindBlockedStatements(t *testing.T) {
	t.Parallel()
	synctest.Test(t, func(t *testing.T) {
		unlock := make(chan struct{})
		defer close(unlock)
		store := faultstore.Wrap(testrig.NewStore(), faultstore.Hooks{Before: func(ctx context.Context, c faultstore.Call) error {
			if c.Method == "Begin" || c.Method == "Append" || c.Method == "Commit" || c.Method == "Leave" || c.Method == "Beat" {
				return nil
			}
			return connlimit.Do(ctx, func() error {
				if c.Method == "Accept" {
					<-unlock
				}
				return nil
			})
		}})
		var subs []subscribe.Subscription
		for _, group := range testrig.Names("group", 40) {
			subs = append(subs, subscribe.To("t", testrig.NewJournal().Handler, subscribe.Group(group)))
		}
		r := testrig.Running(t, cap.Options{Storage: store}, subs...)
		testrig.PublishNumbers(t, r, "t", 1, 0)
		testrig.Elapse(100 * time.Millisecond)
		start := time.Now()
		if h := r.Health(t.Context()); !h.OK || time.Since(start) > time.Second {
			t.Errorf("after %v, Health is %+v", time.Since(start), h)
		}
	})
}
