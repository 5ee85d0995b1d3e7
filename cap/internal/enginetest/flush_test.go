package enginetest

import (
	"context"
	"errors"
	"fmt"
	"strings"
	"sync"
	"testing"
	"testing/synctest"
	"time"

	"github.com/capbus/gocap/cap"
	"github.com/capbus/gocap/cap/internal/testrig"
	"github.com/capbus/gocap/storage"
	"github.com/capbus/gocap/subscribe"
	"github.com/capbus/gocap/transport"
	"github.com/capbus/gocap/transport/memqueue"
)

func wantConfirmed(t *testing.T, r *testrig.Rig, want int) {
	t.Helper()
	got := 0
	for _, rec := range r.Store.Records(storage.Outbox) {
		if rec.Status == storage.Succeeded {
			got++
		}
	}
	if got != want {
		t.Errorf("%d messages confirmed, want %d", got, want)
	}
}

// bothFlushAndStop runs a test for each call that sends committed messages.
func bothFlushAndStop(t *testing.T, test func(t *testing.T, finish func(*cap.Bus, context.Context) error)) {
	t.Helper()
	for name, finish := range map[string]func(*cap.Bus, context.Context) error{"Flush": (*cap.Bus).Flush, "Stop": (*cap.Bus).Stop} {
		t.Run(name, func(t *testing.T) {
			t.Parallel()
			synctest.Test(t, func(t *testing.T) { test(t, finish) })
		})
	}
}

func TestCommittedMessagesAreSentBeforeAJobEnds(t *testing.T) {
	t.Parallel()
	bothFlushAndStop(t, func(t *testing.T, finish func(*cap.Bus, context.Context) error) {
		t.Helper()
		r := testrig.New(t, cap.Options{SendWindow: 16, BatchSize: 4, PollInterval: 10 * time.Second}, subscribe.To("t", testrig.NewJournal().Handler))
		r.Queue.SetFaults(memqueue.Faults{SendDelay: 100 * time.Millisecond})
		publish := func() {
			tx := r.BeginTx(t.Context(), t)
			for i := range 50 {
				testrig.MustDo(t, r.Publish(t.Context(), tx.Value(), "t", "plain"))
				testrig.MustDo(t, r.Publish(t.Context(), tx.Value(), "t", "keyed", cap.WithKey(fmt.Sprint(i%10))))
			}
			testrig.MustDo(t, tx.Commit())
		}
		publish() // before Start, so these rows have no owner
		r.Started(t)
		publish()
		open := r.BeginTx(t.Context(), t)
		defer open.Rollback()
		testrig.MustDo(t, r.Publish(t.Context(), open.Value(), "t", "uncommitted", cap.WithKey("0")))
		testrig.MustDo(t, r.Publish(t.Context(), cap.NoTx, "t", "delayed", cap.WithDelay(time.Hour)))
		begun := time.Now()
		testrig.MustDo(t, finish(r.Bus, t.Context()))
		wantConfirmed(t, r, 200)
		if took := time.Since(begun); took > 8*time.Second {
			t.Errorf("took %s", took)
		}
	})
}

func TestAJobWaitsForAnotherInstancesMessageWithTheSameKey(t *testing.T) {
	t.Parallel()
	bothFlushAndStop(t, func(t *testing.T, finish func(*cap.Bus, context.Context) error) {
		t.Helper()
		service := testrig.Running(t, cap.Options{}, subscribe.To("t", testrig.NewJournal().Handler))
		service.Queue.SetFaults(memqueue.Faults{SendDelay: 3 * time.Second})
		job := service.Again(t, cap.Options{}).Started(t)
		for _, r := range []*testrig.Rig{service, job, service} {
			testrig.MustDo(t, r.Publish(t.Context(), cap.NoTx, "t", "m", cap.WithKey("k")))
		}
		testrig.MustDo(t, finish(job.Bus, t.Context()))
		wantConfirmed(t, job, 2)
	})
}

func TestLaterMessagesDoNotHoldUpFlushOrStop(t *testing.T) {
	t.Parallel()
	bothFlushAndStop(t, func(t *testing.T, finish func(*cap.Bus, context.Context) error) {
		t.Helper()
		r := testrig.Running(t, cap.Options{}, subscribe.To("t", testrig.NewJournal().Handler))
		r.Queue.SetFaults(memqueue.Faults{SendDelay: 100 * time.Millisecond})
		var publisher sync.WaitGroup
		defer publisher.Wait()
		publisher.Go(func() {
			for range 200 {
				_ = r.PublishMany(t.Context(), cap.NoTx, cap.Outgoing{Topic: "t", Msg: "m"}, cap.Outgoing{Topic: "t", Msg: "m", Opts: []cap.PublishOption{cap.WithKey("k")}})
				testrig.Pause(50 * time.Millisecond)
			}
		})
		testrig.Elapse(500 * time.Millisecond)
		begun := time.Now()
		if err := finish(r.Bus, t.Context()); err != nil || time.Since(begun) > 5*time.Second {
			t.Errorf("returned %v after %s", err, time.Since(begun))
		}
	})
}

func TestStopSendsWhatARunningHandlerPublishes(t *testing.T) {
	t.Parallel()
	synctest.Test(t, func(t *testing.T) {
		r := testrig.Working(t, cap.Options{}, func(ctx context.Context, _ string) error {
			testrig.Pause(5 * time.Second)
			return cap.Publish(ctx, nil, "t", "from the handler")
		})
		testrig.MustDo(t, r.Stop(t.Context()))
		wantConfirmed(t, r, 2)
	})
}

func TestStopDoesNotWaitForASilentBroker(t *testing.T) {
	t.Parallel()
	for _, own := range []bool{true, false} {
		synctest.Test(t, func(t *testing.T) {
			publisher := testrig.New(t, cap.Options{})
			r, f := publisher.WithFaults(t, cap.Options{})
			f.Set(testrig.ErrSilent, "Send", "Transport.Check")
			if own {
				publisher = r
			}
			publishAll(t, publisher, "t", "m")
			r.Started(t)
			synctest.Wait()
			begun := time.Now()
			if err := r.Stop(t.Context()); err != nil || time.Since(begun) > 2200*time.Millisecond {
				t.Errorf("Stop returned %v after %s", err, time.Since(begun))
			}
			if rec := r.Row(t, storage.Outbox); rec.Final || rec.Retries != 0 {
				t.Errorf("the message is %s after %d attempts", rec.State(), rec.Retries)
			}
		})
	}
}

func TestStopKeepsItsDeadlineWithALargeBacklog(t *testing.T) {
	t.Parallel()
	synctest.Test(t, func(t *testing.T) {
		var log testrig.LockedBuffer
		r := testrig.Running(t, cap.Options{StopTimeout: 5 * time.Second, BatchSize: 1, AllowUnroutable: true, Logger: log.Logger()}, unrelated())
		r.Queue.SetFaults(memqueue.Faults{SendDelay: 200 * time.Millisecond})
		publishAll(t, r, "t", testrig.Names("m", 300)...)
		begun := time.Now()
		if err := r.Stop(t.Context()); err != nil || time.Since(begun) > 5*time.Second || len(r.Sent()) < 50 || !log.Has("before the outbox is drained") {
			t.Errorf("Stop returned %v after %s and %d messages", err, time.Since(begun), len(r.Sent()))
		}
	})
}

func TestFlushReportsUnsentMessages(t *testing.T) {
	t.Parallel()
	for _, cause := range []error{transport.ErrUnavailable, transport.ErrUnroutable, transport.ErrBusy, transport.ErrRejected, transport.ErrPermanent} {
		synctest.Test(t, func(t *testing.T) {
			r, f := testrig.New(t, cap.Options{}).WithFaults(t, cap.Options{}, subscribe.To("t", testrig.NewJournal().Handler))
			if err := r.Flush(t.Context()); !errors.Is(err, cap.ErrNotRunning) {
				t.Errorf("before Start: %v", err)
			}
			f.Set(cause, "Send", "Transport.Check")
			publishAll(t, r.Started(t), "t", "m")
			if err := r.Flush(t.Context()); !errors.Is(err, cause) {
				t.Errorf("Flush returned %v, want %v", err, cause)
			}
			f.Clear()
			testrig.Elapse(65 * time.Second)
			testrig.MustDo(t, r.Flush(t.Context()))
		})
	}
}

func TestFlushAndStopQuoteNoKeyOrHeaderValue(t *testing.T) {
	t.Parallel()
	const personal = "ann@example.invalid"
	for _, cause := range []error{transport.ErrUnavailable, transport.ErrUnroutable, transport.ErrBusy, transport.ErrRejected} {
		synctest.Test(t, func(t *testing.T) {
			var log testrig.LockedBuffer
			opts := cap.Options{Logger: log.Logger()}
			r, f := testrig.New(t, opts).WithFaults(t, opts, subscribe.To("t", testrig.NewJournal().Handler))
			f.Set(cause, "Send", "Transport.Check")
			testrig.MustDo(t, r.Started(t).Publish(t.Context(), cap.NoTx, "t", "m", cap.WithKey(personal), cap.WithHeader("mail", personal)))
			err := r.Flush(t.Context())
			if !errors.Is(err, cause) {
				t.Errorf("Flush returned %v, want %v", err, cause)
			}
			if said := fmt.Sprint(err, r.Health(t.Context()), r.Stop(t.Context()), log.String()); strings.Contains(said, personal) {
				t.Errorf("after %v, the errors, the health or the log quote the value: %s", cause, said)
			}
		})
	}
}

func TestFlushWaitsOutAnOutageLongerThanTheLease(t *testing.T) {
	t.Parallel()
	synctest.Test(t, func(t *testing.T) {
		r := testrig.Running(t, cap.Options{AllowUnroutable: true}, unrelated())
		r.Queue.Disconnect()
		publishAll(t, r, "t", testrig.Names("m", 10)...)
		time.AfterFunc(40*time.Second, r.Queue.Reconnect)
		for _, want := range []error{context.DeadlineExceeded, nil} {
			ctx, cancel := context.WithTimeout(t.Context(), 30*time.Second)
			if err := r.Flush(ctx); !errors.Is(err, want) {
				t.Errorf("Flush returned %v, want %v", err, want)
			}
			cancel()
		}
		wantConfirmed(t, r, 10)
	})
}

func TestFlushReportsWhatAnEarlierRunFailedToSend(t *testing.T) {
	t.Parallel()
	synctest.Test(t, func(t *testing.T) {
		first := testrig.Running(t, cap.Options{})
		publishAll(t, first, "t", "m")
		testrig.MustDo(t, first.Stop(t.Context()))
		if err := first.Again(t, cap.Options{}).Started(t).Flush(t.Context()); !strings.Contains(fmt.Sprint(err), transport.ErrUnroutable.Error()) {
			t.Errorf("Flush returned %v, want the unroutable message", err)
		}
	})
}

func TestFlushFindsAnEarlierRunsRetryBehindALiveInstancesBacklog(t *testing.T) {
	t.Parallel()
	synctest.Test(t, func(t *testing.T) {
		first := testrig.Running(t, cap.Options{})
		live := first.Again(t, cap.Options{}).Started(t)
		publishAll(t, first, "leftover", "m")
		publishAll(t, live, "t", testrig.Names("m", storage.MaxPage)...)
		testrig.Elapse(100 * time.Millisecond)
		testrig.MustDo(t, first.Stop(t.Context()))
		if err := first.Again(t, cap.Options{}).Started(t).Flush(t.Context()); !strings.Contains(fmt.Sprint(err), "leftover") {
			t.Errorf("Flush returned %v, want the stopped instance's message", err)
		}
	})
}

func TestFlushNamesTheStalledStage(t *testing.T) {
	t.Parallel()
	synctest.Test(t, func(t *testing.T) {
		r, f := testrig.New(t, cap.Options{}).WithFaults(t, cap.Options{AllowUnroutable: true, Subscriptions: []subscribe.Subscription{unrelated()}})
		defer f.Clear()
		f.Set(testrig.ErrInjected, "Settle")
		publishAll(t, r.Started(t), "t", "m")
		if err := r.Flush(t.Context()); !strings.Contains(fmt.Sprint(err), "outcomes in the outbox: injected fault") {
			t.Errorf("Flush returned %v, want the stage and its error", err)
		}
	})
}

// unrelated is a subscription that gets no message. Without any, AllowUnroutable would not apply on memqueue.
func unrelated() subscribe.Subscription { return subscribe.To("unrelated", testrig.Discard[string]) }
