package testwait_test

import (
	"fmt"
	"runtime"
	"strings"
	"testing"
	"testing/synctest"
	"time"

	"github.com/capbus/gocap/internal/testkit/testwait"
)

// recorder keeps the failure of a wait instead of failing the test.
type recorder struct {
	testing.TB
	failure string
}

func (r *recorder) Fatalf(format string, args ...any) {
	r.failure = fmt.Sprintf(format, args...)
	runtime.Goexit()
}

func TestWaits(t *testing.T) {
	t.Parallel()
	const long = 3 * testwait.Timeout
	for name, c := range map[string]struct {
		wait    func(r *recorder, elapsed func() time.Duration)
		failure string
		ends    time.Duration
	}{
		"a condition that becomes true": {
			wait: func(r *recorder, elapsed func() time.Duration) {
				testwait.Eventually(r, "ready", func() bool { return elapsed() >= time.Minute })
			},
			ends: time.Minute,
		},
		"a condition that stays false": {
			wait: func(r *recorder, _ func() time.Duration) {
				testwait.Eventually(r, "ready", func() bool { return false })
			},
			failure: "waiting until: ready",
			ends:    testwait.Timeout,
		},
		"a stalled machine": {
			wait: func(r *recorder, _ func() time.Duration) {
				calls := 0
				testwait.Eventually(r, "ready", func() bool { time.Sleep(long); calls++; return calls == 2 })
			},
			ends: 2 * long,
		},
		"a call that returns": {
			wait: func(r *recorder, _ func() time.Duration) {
				if got := testwait.Call(r, "result", func() int { time.Sleep(time.Minute); return 7 }); got != 7 {
					r.Fatalf("got %d", got)
				}
			},
			ends: time.Minute,
		},
		"a value that never comes": {
			wait:    func(r *recorder, _ func() time.Duration) { testwait.Receive(r, "result", make(chan int)) },
			failure: "waiting for: result",
			ends:    testwait.Timeout,
		},
		"slow progress": {
			wait: func(r *recorder, elapsed func() time.Duration) {
				testwait.WhileProgressing(r, "drained", func() int { return int(elapsed() / time.Minute) }, func() bool { return elapsed() >= long })
			},
			ends: long,
		},
		"progress that stops": {
			wait: func(r *recorder, elapsed func() time.Duration) {
				testwait.WhileProgressing(r, "drained", func() int { return int(min(elapsed()/time.Minute, 3)) }, func() bool { return false })
			},
			failure: "(count 3) while waiting until: drained",
			ends:    3*time.Minute + testwait.Timeout,
		},
	} {
		t.Run(name, func(t *testing.T) {
			t.Parallel()
			synctest.Test(t, func(t *testing.T) {
				r, start, done := &recorder{TB: t}, time.Now(), make(chan struct{})
				go func() {
					defer close(done)
					c.wait(r, func() time.Duration { return time.Since(start) })
				}()
				<-done
				if (r.failure == "") != (c.failure == "") || !strings.Contains(r.failure, c.failure) {
					t.Errorf("failure %q, want %q", r.failure, c.failure)
				}
				if got := time.Since(start).Truncate(time.Second); got != c.ends {
					t.Errorf("ended after %s, want %s", got, c.ends)
				}
			})
		})
	}
}
