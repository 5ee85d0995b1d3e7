package subscribe_test

import (
	"context"
	"errors"
	"net"
	"strings"
	"testing"
	"testing/synctest"
	"time"

	"github.com/capbus/gocap/storage"
	"github.com/capbus/gocap/subscribe"
)

type pointerError struct{ text string }

func (e *pointerError) Error() string { return e.text }

// TestErrorThatPanics: as a nil pointer in an error does. It is a failed
// attempt, and the process lives.
func TestErrorThatPanics(t *testing.T) {
	t.Parallel()
	synctest.Test(t, func(t *testing.T) {
		r := running(t, func(c *subscribe.ConsumerConfig) { c.Policy.Count = 1 }, subscribe.To("t", func(context.Context, string) error {
			var err *pointerError
			return err
		}))
		r.send("t", "1", `"m"`)
		synctest.Wait()
		if rec := r.record(); rec.Status != storage.Failed || rec.Retries != 1 {
			t.Errorf("row %+v, want one failed attempt", rec)
		}
	})
}

// oddError panics where errors.Is and errors.As look into it.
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

// TestErrorThatPanicsWhenItIsLookedInto: a nil *net.OpError says "<nil>", and
// panics in Unwrap. It is a failed attempt, and the process lives; so it is when
// the attempt's time was up, and where middleware asks.
func TestErrorThatPanicsWhenItIsLookedInto(t *testing.T) {
	t.Parallel()
	for name, odd := range map[string]error{
		"nil OpError": (*net.OpError)(nil), "unwrap": &oddError{unwrap: true}, "is": &oddError{is: true}, "as": &oddError{as: true},
		"wrapped": subscribe.RetryAfter(0, &oddError{unwrap: true}), "joined": errors.Join(errors.New("other"), &oddError{unwrap: true}),
	} {
		t.Run(name, func(t *testing.T) {
			t.Parallel()
			synctest.Test(t, func(t *testing.T) {
				r := running(t, func(c *subscribe.ConsumerConfig) { c.Policy.Count, c.Timeout = 1, time.Second }, subscribe.To("t", func(ctx context.Context, s string) error {
					if s == "late" {
						<-ctx.Done()
					}
					return odd
				}))
				for _, s := range []string{"late", "at once"} {
					r.send("t", s, `"`+s+`"`)
				}
				time.Sleep(2 * time.Second)
				for _, rec := range r.records() {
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
		r := running(t, nil, subscribe.To("t", func(context.Context, string) error { return subscribe.Reject(&oddError{unwrap: true}) }))
		r.send("t", "1", `"m"`)
		synctest.Wait()
		if rec := r.record(); rec.Status != storage.Failed || !rec.Final || rec.Retries != 1 {
			t.Errorf("row %+v, want it rejected", rec)
		}
	})
}

// TestALongIDStaysTheSame: a handler that tells repeats by the id must see in a
// later attempt, which is read from the inbox, what it saw in the first.
func TestALongIDStaysTheSame(t *testing.T) {
	t.Parallel()
	synctest.Test(t, func(t *testing.T) {
		for _, n := range []int{255, 256, 100_000} {
			ids := map[string]int{}
			r := running(t, nil, subscribe.To("t", func(ctx context.Context, _ string) error {
				info, _ := subscribe.InfoFromContext(ctx)
				if ids[info.Message.ID]++; info.Attempt == 1 {
					return subscribe.RetryAfter(time.Second, errors.New("not yet"))
				}
				return nil
			}))
			r.send("t", strings.Repeat("i", n), `"m"`)
			elapse(5 * time.Second)
			if len(ids) != 1 {
				t.Errorf("an id of %d bytes was seen as %d ids", n, len(ids))
			}
			for id := range ids {
				if ids[id] != 2 || len(id) > 255 {
					t.Errorf("an id of %d bytes: seen %d times, with %d bytes", n, ids[id], len(id))
				}
			}
		}
	})
}
