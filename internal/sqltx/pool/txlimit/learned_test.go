package txlimit_test

import (
	"context"
	"sync"
	"sync/atomic"
	"testing"
	"testing/synctest"
	"time"

	"github.com/capbus/gocap/internal/sqltx/pool/txlimit"
)

// hiddenPool has an element for each connection in use.
type hiddenPool chan struct{}

func (p hiddenPool) touch(ctx context.Context) error {
	select {
	case p <- struct{}{}:
		<-p
		return nil
	case <-ctx.Done():
		return ctx.Err()
	}
}

// begin returns when a transaction has a connection that it may keep.
func (p hiddenPool) begin(ctx context.Context, l *txlimit.Learned) {
	for l.Enter(ctx) {
		asked := time.Now()
		p <- struct{}{}
		if l.LeavesSpare(ctx, time.Since(asked)) {
			return
		}
		<-p
		l.Leave()
	}
}

func TestTransactionsUseAllButOneConnectionOfAHiddenPool(t *testing.T) {
	t.Parallel()
	const workers = 16
	for _, conns := range []int{2, 3, 8, 50} {
		synctest.Test(t, func(t *testing.T) {
			pool := make(hiddenPool, conns)
			hidden := txlimit.Hidden{Suspected: func() bool { return true }, Touch: pool.touch}
			limit := txlimit.LearnedOf(txlimit.WithHidden(txlimit.NewPool(&pool, nil), hidden))
			var open atomic.Int64
			var all sync.WaitGroup
			for range workers {
				all.Go(func() {
					pool.begin(t.Context(), limit)
					open.Add(1)
					time.Sleep(time.Minute)
					ctx, cancel := context.WithTimeout(t.Context(), time.Second)
					defer cancel()
					if err := pool.touch(ctx); err != nil {
						t.Errorf("a second connection of %d: %v", conns, err)
					}
					open.Add(-1)
					<-pool
					limit.Leave()
				})
			}
			time.Sleep(time.Minute - time.Second)
			if got, want := int(open.Load()), min(conns-1, workers); got != want {
				t.Errorf("%d transactions on %d connections, want %d", got, conns, want)
			}
			all.Wait()
		})
	}
}
