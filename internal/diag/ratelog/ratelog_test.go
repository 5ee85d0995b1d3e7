package ratelog_test

import (
	"bytes"
	"fmt"
	"log/slog"
	"strings"
	"sync"
	"testing"
	"testing/synctest"
	"time"

	"github.com/capbus/gocap/internal/diag/ratelog"
)

func newLogger(every time.Duration) (*ratelog.Logger, *bytes.Buffer) {
	var buf bytes.Buffer // slog's handler locks it
	return &ratelog.Logger{Log: slog.New(slog.NewTextHandler(&buf, nil)), Every: every}, &buf
}

func count(buf *bytes.Buffer) int { return strings.Count(buf.String(), "\n") }

func TestEachKindIsLoggedOncePerInterval(t *testing.T) {
	t.Parallel()
	synctest.Test(t, func(t *testing.T) {
		log, buf := newLogger(0)
		for range 300 { // 30 s
			log.Warn(t.Context(), "outage", "a", slog.Int("n", 1))
			time.Sleep(100 * time.Millisecond)
		}
		if n := count(buf); n != 3 {
			t.Errorf("%d lines in 30 s, want one in 10 s", n)
		}
		if !strings.Contains(buf.String(), "left_out=99") || !strings.Contains(buf.String(), "level=WARN") {
			t.Errorf("lines do not say how many were left out:\n%s", buf)
		}
	})
}

func TestErrorsArePacedAsWarningsAre(t *testing.T) {
	t.Parallel()
	synctest.Test(t, func(t *testing.T) {
		log, buf := newLogger(0)
		for range 3 {
			log.Error(t.Context(), "broken", "a")
		}
		if n := count(buf); n != 1 || !strings.Contains(buf.String(), "level=ERROR") {
			t.Errorf("%d lines, want one error:\n%s", n, buf)
		}
	})
}

func TestKindsDoNotHideEachOther(t *testing.T) {
	t.Parallel()
	synctest.Test(t, func(t *testing.T) {
		log, buf := newLogger(time.Minute)
		log.Warn(t.Context(), "outage", "a")
		log.Warn(t.Context(), "outage", "b")
		log.Warn(t.Context(), "back", "a")
		log.Warn(t.Context(), "outage", "a")
		if n := count(buf); n != 3 {
			t.Errorf("%d lines, want 3:\n%s", n, buf)
		}
	})
}

// TestManyKindsAreBounded: a topic of its own for every message must neither
// fill the log nor the memory.
func TestManyKindsAreBounded(t *testing.T) {
	t.Parallel()
	synctest.Test(t, func(t *testing.T) {
		log, buf := newLogger(10 * time.Second)
		for i := range 20000 {
			log.Warn(t.Context(), "outage", fmt.Sprint(i%5000))
		}
		if n := count(buf); n > 1001 {
			t.Errorf("%d lines at one moment, want at most 1001", n)
		}
		time.Sleep(10 * time.Second)
		before := count(buf)
		log.Warn(t.Context(), "outage", "new")
		if count(buf) != before+1 {
			t.Error("after the interval a new kind is not logged")
		}
	})
}

func TestConcurrentLogging(t *testing.T) {
	t.Parallel()
	synctest.Test(t, func(t *testing.T) {
		log, buf := newLogger(time.Second)
		var wg sync.WaitGroup
		for range 10 {
			wg.Go(func() {
				for range 100 {
					log.Warn(t.Context(), "outage", "a")
				}
			})
		}
		wg.Wait()
		if n := count(buf); n != 1 {
			t.Errorf("%d lines, want 1", n)
		}
	})
}
