package subscribe_test

import (
	"bytes"
	"context"
	"fmt"
	"log/slog"
	"strings"
	"testing"
	"testing/synctest"
	"time"

	"github.com/capbus/gocap/internal/ratelog"
	"github.com/capbus/gocap/subscribe"
)

// TestPanicsAreLoggedSeldom: each has a stack, and a mistake in a handler may meet a
// backlog of a million messages, three times each at once.
func TestPanicsAreLoggedSeldom(t *testing.T) {
	t.Parallel()
	synctest.Test(t, func(t *testing.T) {
		var buf bytes.Buffer // slog's handler locks it
		r := running(t, func(c *subscribe.ConsumerConfig) {
			c.Log = &ratelog.Logger{Log: slog.New(slog.NewTextHandler(&buf, nil))}
		}, subscribe.To("t", func(context.Context, string) error { panic("ouch") }))
		for i := range 200 {
			r.send("t", fmt.Sprint(i), `"m"`)
		}
		elapse(5 * time.Second)
		if n := strings.Count(buf.String(), "handler panicked"); n != 1 && n != 2 {
			t.Errorf("%d lines of 600 panics within a moment", n)
		}
	})
}
