package cap_test

import (
	"context"
	"errors"
	"slices"
	"testing"
	"testing/synctest"
	"time"

	"github.com/capbus/gocap/cap"
	"github.com/capbus/gocap/cap/internal/testrig"
	"github.com/capbus/gocap/internal/testkit/testenv"
	"github.com/capbus/gocap/subscribe"
)

func TestMiddlewareOfTheBusIsAroundEveryHandler(t *testing.T) {
	t.Parallel()
	synctest.Test(t, func(t *testing.T) {
		j := testrig.NewJournal()
		note := func(name string) subscribe.Middleware {
			return func(next subscribe.Handler) subscribe.Handler {
				return subscribe.HandlerFunc(func(ctx context.Context, m *cap.Message) error {
					info, _ := cap.InfoFromContext(ctx)
					j.Add(name + " " + info.Subscriber)
					return next.Handle(ctx, m)
				})
			}
		}
		r := testrig.Running(t, cap.Options{Middleware: []subscribe.Middleware{note("1"), note("2")}, Concurrency: 1},
			subscribe.To("t", j.Handler, subscribe.With(note("3"))))
		if err := r.Publish(t.Context(), cap.NoTx, "t", "handled"); err != nil {
			t.Fatal(err)
		}
		testrig.Elapse(time.Second)
		if want := []string{"1 t", "2 t", "3 t", "handled"}; !slices.Equal(j.All(), want) {
			t.Errorf("order %v, want %v", j.All(), want)
		}
	})
}

// An error that middleware has handled is a success: what the handler did in the
// inbox transaction is committed with it.
func TestAHandledErrorCommitsWhatTheHandlerDid(t *testing.T) {
	t.Parallel()
	errSkip := errors.New("skip")
	for name, c := range map[string]struct {
		err  error
		want []string
	}{"handled": {errSkip, []string{"nested"}}, "not handled": {errors.New("no"), nil}} {
		t.Run(name, func(t *testing.T) {
			t.Parallel()
			synctest.Test(t, func(t *testing.T) {
				j := testrig.NewJournal()
				skipping := subscribe.OnError(func(_ context.Context, err error) error {
					if errors.Is(err, errSkip) {
						return nil
					}
					return err
				})
				r := testrig.Running(t, cap.Options{Middleware: []subscribe.Middleware{skipping}, FailedRetryCount: 2},
					subscribe.To("t", func(ctx context.Context, _ string) error {
						if err := cap.Publish(ctx, nil, "nested", "nested"); err != nil {
							t.Error(err)
						}
						return c.err
					}), subscribe.To("nested", j.Handler))
				if err := r.Publish(t.Context(), cap.NoTx, "t", "m"); err != nil {
					t.Fatal(err)
				}
				testrig.Elapse(testenv.Sized(time.Hour, 5*time.Minute))
				if got := j.All(); !slices.Equal(got, c.want) {
					t.Errorf("published %v, want %v", got, c.want)
				}
			})
		})
	}
}
