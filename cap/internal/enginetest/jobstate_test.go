package enginetest

import (
	"context"
	"errors"
	"fmt"
	"strings"
	"sync/atomic"
	"testing"
	"testing/synctest"
	"time"

	"github.com/capbus/gocap/cap"
	"github.com/capbus/gocap/cap/internal/testrig"
	"github.com/capbus/gocap/internal/testkit/faultstore"
	"github.com/capbus/gocap/operator"
	"github.com/capbus/gocap/storage"
	"github.com/capbus/gocap/subscribe"
)

func wantJob(t *testing.T, op *operator.Operator, id string, want operator.JobState) *operator.Message {
	t.Helper()
	job, err := op.Job(t.Context(), id)
	if err != nil || job.State != want {
		t.Fatalf("the job is %q, want %q: %v", job.State, want, err)
	}
	return job.Message
}

func TestJobPassesThroughEveryState(t *testing.T) {
	t.Parallel()
	synctest.Test(t, func(t *testing.T) {
		results := make(chan error)
		r := testrig.New(t, cap.Options{ImmediateRetries: -1, SucceedMessageExpiredAfter: -1},
			subscribe.To("job", func(context.Context, string) error { return <-results }))
		op, id := r.MustOperator(t), cap.NewID()
		finish := func(result error) {
			results <- result
			time.Sleep(time.Second)
		}
		if _, err := op.Job(t.Context(), id); !errors.Is(err, operator.ErrNotFound) {
			t.Errorf("an unknown id gives %v", err)
		}
		if _, err := op.Job(t.Context(), ""); !errors.Is(err, operator.ErrInvalid) {
			t.Errorf("an empty id gives %v", err)
		}

		testrig.MustDo(t, r.Publish(t.Context(), cap.NoTx, "job", "x", cap.WithID(id), cap.WithDelay(time.Minute)))
		wantJob(t, op, id, operator.JobDelayed)
		time.Sleep(2 * time.Minute)
		wantJob(t, op, id, operator.JobWaiting)
		r.Started(t)
		time.Sleep(6 * time.Second)
		wantJob(t, op, id, operator.JobRunning)
		finish(subscribe.Snooze(time.Minute))
		wantJob(t, op, id, operator.JobDelayed)
		finish(testrig.ErrInjected)
		wantJob(t, op, id, operator.JobRetrying)
		time.Sleep(70 * time.Second)
		wantJob(t, op, id, operator.JobRunning)
		finish(subscribe.Reject(testrig.ErrInjected))
		failed := wantJob(t, op, id, operator.JobFailed)
		testrig.Done(t, 1)(op.Retry(t.Context(), operator.Received, failed.ID))
		finish(nil)
		if m := wantJob(t, op, strings.ToUpper(id), operator.JobSucceeded); m.Rejected {
			t.Error("a job that has succeeded counts as rejected")
		}
	})
}

func TestJobIsFoundIfItMovesBetweenTheReads(t *testing.T) {
	t.Parallel()
	synctest.Test(t, func(t *testing.T) {
		r := testrig.New(t, cap.Options{}, subscribe.To("job", testrig.Discard[string]))
		id := cap.NewID()
		testrig.MustDo(t, r.Publish(t.Context(), cap.NoTx, "job", "x", cap.WithID(id)))
		reads := 0
		op, err := operator.New(faultstore.Wrap(r.Store, faultstore.Hooks{
			List: func(ctx context.Context, f storage.Filter, p storage.Page) (storage.Listing, error) {
				if reads++; reads == 2 {
					testrig.MustDo(t, r.Start(ctx))
					time.Sleep(5 * time.Second)
					testrig.Done(t, 1)(r.MustOperator(t).Delete(ctx, operator.Published, id))
					testrig.MustDo(t, r.Stop(ctx))
				}
				return r.Store.List(ctx, f, p)
			},
		}), operator.Config{})
		testrig.MustDo(t, err)
		wantJob(t, op, id, operator.JobSucceeded)
	})
}

func TestJobWaitsInTheBrokerAndWithoutASubscriber(t *testing.T) {
	t.Parallel()
	synctest.Test(t, func(t *testing.T) {
		r := testrig.Running(t, cap.Options{SucceedMessageExpiredAfter: -1, OptionalTopics: []string{"elsewhere"}})
		for topic, state := range map[string]operator.State{"elsewhere": operator.Succeeded, "unroutable": operator.Retrying} {
			id := cap.NewID()
			testrig.MustDo(t, r.Publish(t.Context(), cap.NoTx, topic, "x", cap.WithID(id)))
			time.Sleep(5 * time.Second)
			if m := wantJob(t, r.MustOperator(t), id, operator.JobWaiting); m.State != state {
				t.Errorf("the outbox row of %s is %s", topic, m.State)
			}
		}
	})
}

func TestJobWithSeveralSubscriptionsHasTheLeastFinishedState(t *testing.T) {
	t.Parallel()
	synctest.Test(t, func(t *testing.T) {
		fail := func(context.Context, string) error { return testrig.ErrInjected }
		r := testrig.Running(t, cap.Options{ImmediateRetries: -1},
			subscribe.To("job", testrig.Discard[string], subscribe.Name("succeeds")),
			subscribe.To("job", fail, subscribe.Name("fails"), subscribe.FailedRetryCount(1)),
			subscribe.To("job", fail, subscribe.Name("retries"), subscribe.FailedRetryCount(2)))
		id := cap.NewID()
		testrig.MustDo(t, r.Publish(t.Context(), cap.NoTx, "job", "x", cap.WithID(id)))
		time.Sleep(10 * time.Second)
		wantJob(t, r.MustOperator(t), id, operator.JobRetrying)
		time.Sleep(2 * time.Minute)
		wantJob(t, r.MustOperator(t), id, operator.JobFailed)
	})
}

func TestRejectionIsToldFromUsedUpAttempts(t *testing.T) {
	t.Parallel()
	declined := errors.New("rejected")
	for name, c := range map[string]struct {
		last     error
		options  []subscribe.Option
		rejected bool
	}{
		"used up":                    {last: declined},
		"used up by RetryAfter":      {last: subscribe.RetryAfter(time.Second, subscribe.Reject(declined))},
		"in the last attempt":        {last: subscribe.Reject(declined), rejected: true},
		"with attempts left":         {subscribe.Reject(declined), []subscribe.Option{subscribe.FailedRetryCount(9)}, true},
		"holding its key":            {subscribe.Reject(declined), []subscribe.Option{subscribe.Ordered(), subscribe.HoldOnFailure()}, true},
		"used up, with its key held": {declined, []subscribe.Option{subscribe.Ordered(), subscribe.HoldOnFailure()}, false},
	} {
		t.Run(name, func(t *testing.T) {
			t.Parallel()
			synctest.Test(t, func(t *testing.T) {
				j := testrig.NewJournal()
				var postponed atomic.Bool
				callback := func(ctx context.Context, f cap.FailedInfo) {
					j.Add(fmt.Sprintf("%t %q", f.Rejected, f.LastError))
					if !postponed.Swap(true) { // the second call is for the stored row
						cap.PostponeCallback(ctx)
					}
				}
				r := testrig.Running(t, cap.Options{FailedRetryCount: 2, FailedThresholdCallback: callback},
					subscribe.To("job", func(ctx context.Context, _ string) error {
						if info, _ := cap.InfoFromContext(ctx); info.Attempt == 1 {
							return testrig.ErrInjected
						}
						return c.last
					}, c.options...))
				op, id := r.MustOperator(t), cap.NewID()
				testrig.MustDo(t, r.Publish(t.Context(), cap.NoTx, "job", "x", cap.WithID(id), cap.WithKey("k")))
				time.Sleep(time.Minute)
				want := fmt.Sprintf("%t %q", c.rejected, declined)
				j.Want(t, want, want)
				m := wantJob(t, op, id, operator.JobFailed)
				attempts, err := op.Attempts(t.Context(), m)
				testrig.MustDo(t, err)
				if m.Rejected != c.rejected || m.LastError != declined.Error() || attempts[0].Error != declined.Error() {
					t.Errorf("the operator shows %+v with the attempts %+v", m, attempts)
				}
			})
		})
	}
}

// docs/background-jobs.md says why OnError is not River's ErrorHandler.
func TestOnErrorMissesAPanicAndSeesASnooze(t *testing.T) {
	t.Parallel()
	synctest.Test(t, func(t *testing.T) {
		j := testrig.NewJournal()
		var snoozed atomic.Bool
		r := testrig.Running(t, cap.Options{
			FailedRetryCount: 1,
			FailedThresholdCallback: func(_ context.Context, f cap.FailedInfo) {
				j.Add(fmt.Sprint("callback, panic: ", strings.Contains(f.LastError, "a bug")))
			},
			Middleware: []subscribe.Middleware{subscribe.OnError(func(_ context.Context, err error) error {
				j.Add(fmt.Sprint("OnError, snooze: ", subscribe.IsSnooze(err)))
				return err
			})},
		}, subscribe.To("job", func(context.Context, string) error {
			if !snoozed.Swap(true) {
				return subscribe.Snooze(time.Second)
			}
			panic("a bug")
		}))
		testrig.MustDo(t, r.Publish(t.Context(), cap.NoTx, "job", "x"))
		time.Sleep(time.Minute)
		j.Want(t, "OnError, snooze: true", "callback, panic: true")
	})
}

func TestOnlyGivenIDsOutlastANegativeRetention(t *testing.T) {
	t.Parallel()
	synctest.Test(t, func(t *testing.T) {
		r := testrig.Running(t, cap.Options{SucceedMessageExpiredAfter: -1},
			subscribe.To("next", testrig.Discard[string]),
			subscribe.To("job", func(ctx context.Context, _ string) error {
				return cap.BusFromContext(ctx).Publish(ctx, nil, "next", "derived", cap.WithDerivedID(""))
			}))
		op, id := r.MustOperator(t), cap.NewID()
		testrig.MustDo(t, r.PublishMany(t.Context(), cap.NoTx,
			cap.Outgoing{Topic: "job", Msg: "generated"},
			cap.Outgoing{Topic: "job", Msg: "given", Opts: []cap.PublishOption{cap.WithID(id), cap.WithDelay(time.Second)}}))
		time.Sleep(time.Minute)
		testrig.Done(t, 1)(op.Replay(t.Context(), operator.Filter{Box: operator.Published, MessageID: id}, operator.Bulk{ConfirmReplay: true, ForGroup: "test"}))
		time.Sleep(time.Minute)
		if m := testrig.Only(t, op, operator.Published, operator.Succeeded); m.ID != id || m.ExpiresAt.Sub(m.SucceededAt) != 24*time.Hour {
			t.Errorf("the outbox keeps %+v", m)
		}
	})
}
