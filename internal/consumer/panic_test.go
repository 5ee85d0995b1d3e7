package consumer_test

import (
	"bytes"
	"context"
	"errors"
	"fmt"
	"log/slog"
	"net"
	"runtime"
	"strings"
	"testing"
	"testing/synctest"
	"time"

	"github.com/capbus/gocap/internal/consumer/internal/testrig"
	"github.com/capbus/gocap/internal/diag/ratelog"
	"github.com/capbus/gocap/storage"
	"github.com/capbus/gocap/subscribe"
)

// TestHandlerThatEndsItsGoroutine: as FailNow of a test does. It is a failed
// attempt, and the worker goes on.
func TestHandlerThatEndsItsGoroutine(t *testing.T) {
	t.Parallel()
	synctest.Test(t, func(t *testing.T) {
		runs := 0
		r := testrig.Running(t, func(c *testrig.Config) { c.Concurrency = 1 }, subscribe.To("t", func(context.Context, string) error {
			if runs++; runs < 3 {
				runtime.Goexit()
			}
			return nil
		}))
		r.Send("t", "1", `"m"`)
		synctest.Wait()
		if rec := r.Record(); runs != 3 || rec.Status != storage.Succeeded || rec.Retries != 2 {
			t.Errorf("%d runs, row %+v; want success at the third", runs, rec)
		}
	})
}

// TestPanicsAreLoggedSeldom: each has a stack, and a mistake in a handler may meet a
// backlog of a million messages, three times each at once.
func TestPanicsAreLoggedSeldom(t *testing.T) {
	t.Parallel()
	synctest.Test(t, func(t *testing.T) {
		var buf bytes.Buffer // slog's handler locks it
		r := testrig.Running(t, func(c *testrig.Config) {
			c.Log = &ratelog.Logger{Log: slog.New(slog.NewTextHandler(&buf, nil))}
		}, subscribe.To("t", func(context.Context, string) error { panic("ouch") }))
		for i := range 200 {
			r.Send("t", fmt.Sprint(i), `"m"`)
		}
		testrig.Elapse(5 * time.Second)
		if n := strings.Count(buf.String(), "handler panicked"); n != 1 && n != 2 {
			t.Errorf("%d lines of 600 panics within a moment", n)
		}
	})
}

type pointerError struct{ text string }

func (e *pointerError) Error() string { return e.text }

// TestErrorThatPanics: as a nil pointer in an error does. It is a failed
// attempt, and the process lives.
func TestErrorThatPanics(t *testing.T) {
	t.Parallel()
	synctest.Test(t, func(t *testing.T) {
		r := testrig.Running(t, func(c *testrig.Config) { c.Policy.Count = 1 }, subscribe.To("t", func(context.Context, string) error {
			var err *pointerError
			return err
		}))
		r.Send("t", "1", `"m"`)
		synctest.Wait()
		if rec := r.Record(); rec.Status != storage.Failed || rec.Retries != 1 {
			t.Errorf("row %+v, want one failed attempt", rec)
		}
	})
}

// oddError panics where errors.Is and errors.As inspect it.
type oddError struct{ unwrap, is, as bool }

func (e *oddError) Error() string { return "odd" }

func (e *oddError) Unwrap() error {
	if e.unwrap {
		panic("Unwrap")
	}
	return nil
}

func (e *oddError) Is(error) bool {
	if e.is {
		panic("Is")
	}
	return false
}

func (e *oddError) As(any) bool {
	if e.as {
		panic("As")
	}
	return false
}

// TestErrorThatPanicsWhenInspected: a nil *net.OpError says "<nil>", and
// panics in Unwrap. It is a failed attempt, and the process lives; so it is when
// the attempt's time was up, and where middleware asks.
func TestErrorThatPanicsWhenInspected(t *testing.T) {
	t.Parallel()
	for name, odd := range map[string]error{
		"nil OpError": (*net.OpError)(nil), "unwrap": &oddError{unwrap: true}, "is": &oddError{is: true}, "as": &oddError{as: true},
		"wrapped": subscribe.RetryAfter(0, &oddError{unwrap: true}), "joined": errors.Join(errors.New("other"), &oddError{unwrap: true}),
	} {
		t.Run(name, func(t *testing.T) {
			t.Parallel()
			synctest.Test(t, func(t *testing.T) {
				r := testrig.Running(t, func(c *testrig.Config) { c.Policy.Count, c.Timeout = 1, time.Second }, subscribe.To("t", func(ctx context.Context, s string) error {
					if s == "late" {
						<-ctx.Done()
					}
					return odd
				}))
				for _, s := range []string{"late", "at once"} {
					r.Send("t", s, `"`+s+`"`)
				}
				time.Sleep(2 * time.Second)
				for _, rec := range r.Records() {
					if rec.Status != storage.Failed || rec.Retries != 1 {
						t.Errorf("row %+v, want one failed attempt", rec)
					}
				}
			})
		})
	}
}

// TestRejectOfAnErrorThatPanics still rejects.
func TestRejectOfAnErrorThatPanics(t *testing.T) {
	t.Parallel()
	synctest.Test(t, func(t *testing.T) {
		r := testrig.Running(t, nil, subscribe.To("t", func(context.Context, string) error { return subscribe.Reject(&oddError{unwrap: true}) }))
		r.Send("t", "1", `"m"`)
		synctest.Wait()
		if rec := r.Record(); rec.Status != storage.Failed || !rec.Final || rec.Retries != 1 {
			t.Errorf("row %+v, want it rejected", rec)
		}
	})
}
