package connlimit_test

import (
	"sync"
	"testing"
	"testing/synctest"
	"time"

	"github.com/capbus/gocap/internal/sqltx/pool/connlimit"
)

func TestOnlyABusyDistantDatabaseGetsMoreConnections(t *testing.T) {
	t.Parallel()
	for name, c := range map[string]struct {
		adaptive    bool
		call, rest  time.Duration
		calls, want int
	}{
		"distant and busy":     {true, 20 * time.Millisecond, 0, 300, 8},
		"distant and idle":     {true, 20 * time.Millisecond, 5 * time.Second, 300, 3},
		"distant and starting": {true, 20 * time.Millisecond, 0, 20, 3},
		"near":                 {true, 2 * time.Millisecond, 0, 3000, 3},
		"set by the user":      {false, 20 * time.Millisecond, 0, 300, 3},
	} {
		synctest.Test(t, func(t *testing.T) {
			limiter := connlimit.New(3)
			limiter.Adaptive = c.adaptive
			var mu sync.Mutex
			var running, most int
			count := func(n int) {
				mu.Lock()
				defer mu.Unlock()
				running += n
				most = max(most, running)
			}
			var callers sync.WaitGroup
			for range 8 {
				callers.Go(func() {
					for range c.calls {
						_ = connlimit.Do(limiter.Context(t.Context()), func() error {
							count(1)
							time.Sleep(c.call)
							count(-1)
							return nil
						})
						time.Sleep(c.rest)
					}
				})
			}
			if callers.Wait(); most != c.want {
				t.Errorf("%s: %d calls ran at once, want %d", name, most, c.want)
			}
		})
	}
}
