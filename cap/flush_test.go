package cap_test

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
	"github.com/capbus/gocap/storage"
	"github.com/capbus/gocap/subscribe"
	"github.com/capbus/gocap/transport"
	"github.com/capbus/gocap/transport/memqueue"
)

func (r *rig) wantConfirmed(t *testing.T, want int) {
	t.Helper()
	got := 0
	for _, rec := range r.store.Records(storage.Outbox) {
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
		r := newRig(t, cap.Options{SendWindow: 16, BatchSize: 4, PollInterval: 10 * time.Second}, subscribe.To("t", newJournal().handler))
		r.queue.SetFaults(memqueue.Faults{SendDelay: 100 * time.Millisecond})
		publish := func() {
			tx := r.begin(t.Context(), t)
			for i := range 50 {
				mustDo(t, r.Publish(t.Context(), tx.Value(), "t", "plain"))
				mustDo(t, r.Publish(t.Context(), tx.Value(), "t", "keyed", cap.WithKey(fmt.Sprint(i%10))))
			}
			mustDo(t, tx.Commit())
		}
		publish() // before Start, so these rows have no owner
		r.start(t)
		publish()
		open := r.begin(t.Context(), t)
		defer open.Rollback()
		mustDo(t, r.Publish(t.Context(), open.Value(), "t", "uncommitted", cap.WithKey("0")))
		mustDo(t, r.Publish(t.Context(), cap.NoTx, "t", "delayed", cap.WithDelay(time.Hour)))
		begun := time.Now()
		mustDo(t, finish(r.Bus, t.Context()))
		r.wantConfirmed(t, 200)
		if took := time.Since(begun); took > 8*time.Second {
			t.Errorf("took %s", took)
		}
	})
}

func TestAJobWaitsForAnotherInstancesMessageWithTheSameKey(t *testing.T) {
	t.Parallel()
	bothFlushAndStop(t, func(t *testing.T, finish func(*cap.Bus, context.Context) error) {
		t.Helper()
		service := running(t, cap.Options{}, subscribe.To("t", newJournal().handler))
		service.queue.SetFaults(memqueue.Faults{SendDelay: 3 * time.Second})
		job := service.again(t, cap.Options{}).start(t)
		for _, r := range []*rig{service, job, service} {
			mustDo(t, r.Publish(t.Context(), cap.NoTx, "t", "m", cap.WithKey("k")))
		}
		mustDo(t, finish(job.Bus, t.Context()))
		job.wantConfirmed(t, 2)
	})
}

func TestLaterMessagesDoNotHoldUpFlushOrStop(t *testing.T) {
	t.Parallel()
	bothFlushAndStop(t, func(t *testing.T, finish func(*cap.Bus, context.Context) error) {
		t.Helper()
		r := running(t, cap.Options{}, subscribe.To("t", newJournal().handler))
		r.queue.SetFaults(memqueue.Faults{SendDelay: 100 * time.Millisecond})
		var publisher sync.WaitGroup
		defer publisher.Wait()
		publisher.Go(func() {
			for range 200 {
				_ = r.PublishMany(t.Context(), cap.NoTx, cap.Outgoing{Topic: "t", Msg: "m"}, cap.Outgoing{Topic: "t", Msg: "m", Opts: []cap.PublishOption{cap.WithKey("k")}})
				pause(50 * time.Millisecond)
			}
		})
		elapse(500 * time.Millisecond)
		begun := time.Now()
		if err := finish(r.Bus, t.Context()); err != nil || time.Since(begun) > 5*time.Second {
			t.Errorf("returned %v after %s", err, time.Since(begun))
		}
	})
}

func TestStopSendsWhatARunningHandlerPublishes(t *testing.T) {
	t.Parallel()
	synctest.Test(t, func(t *testing.T) {
		r := working(t, cap.Options{}, func(ctx context.Context, _ string) error {
			pause(5 * time.Second)
			return cap.Publish(ctx, nil, "t", "from the handler")
		})
		mustDo(t, r.Stop(t.Context()))
		r.wantConfirmed(t, 2)
	})
}

func TestStopDoesNotWaitForASilentBroker(t *testing.T) {
	t.Parallel()
	for _, own := range []bool{true, false} {
		synctest.Test(t, func(t *testing.T) {
			publisher := newRig(t, cap.Options{})
			r, f := publisher.withFaults(t, cap.Options{})
			f.set(errSilent, "Send", "Transport.Check")
			if own {
				publisher = r
			}
			publishAll(t, publisher, "t", "m")
			r.start(t)
			synctest.Wait()
			begun := time.Now()
			if err := r.Stop(t.Context()); err != nil || time.Since(begun) > 2200*time.Millisecond {
				t.Errorf("Stop returned %v after %s", err, time.Since(begun))
			}
			if rec := r.row(t, storage.Outbox); rec.Final || rec.Retries != 0 {
				t.Errorf("the message is %s after %d attempts", rec.State(), rec.Retries)
			}
		})
	}
}

func TestStopKeepsItsDeadlineWithALargeBacklog(t *testing.T) {
	t.Parallel()
	synctest.Test(t, func(t *testing.T) {
		var log lockedBuffer
		r := running(t, cap.Options{StopTimeout: 5 * time.Second, BatchSize: 1, AllowUnroutable: true, Logger: log.logger()})
		r.queue.SetFaults(memqueue.Faults{SendDelay: 200 * time.Millisecond})
		publishAll(t, r, "t", names("m", 300)...)
		begun := time.Now()
		if err := r.Stop(t.Context()); err != nil || time.Since(begun) > 5*time.Second || len(r.sent()) < 50 || !log.has("before the outbox is drained") {
			t.Errorf("Stop returned %v after %s and %d messages", err, time.Since(begun), len(r.sent()))
		}
	})
}

func TestFlushReportsUnsentMessages(t *testing.T) {
	t.Parallel()
	for _, cause := range []error{transport.ErrUnavailable, transport.ErrUnroutable, transport.ErrBusy, transport.ErrRejected, transport.ErrPermanent} {
		synctest.Test(t, func(t *testing.T) {
			r, f := newRig(t, cap.Options{}).withFaults(t, cap.Options{}, subscribe.To("t", newJournal().handler))
			if err := r.Flush(t.Context()); !errors.Is(err, cap.ErrNotRunning) {
				t.Errorf("before Start: %v", err)
			}
			f.set(cause, "Send", "Transport.Check")
			publishAll(t, r.start(t), "t", "m")
			if err := r.Flush(t.Context()); !errors.Is(err, cause) {
				t.Errorf("Flush returned %v, want %v", err, cause)
			}
			f.clear()
			elapse(65 * time.Second)
			mustDo(t, r.Flush(t.Context()))
		})
	}
}

func TestFlushWaitsOutAnOutageLongerThanTheLease(t *testing.T) {
	t.Parallel()
	synctest.Test(t, func(t *testing.T) {
		r := running(t, cap.Options{AllowUnroutable: true})
		r.queue.Disconnect()
		publishAll(t, r, "t", names("m", 10)...)
		time.AfterFunc(40*time.Second, r.queue.Reconnect)
		for _, want := range []error{context.DeadlineExceeded, nil} {
			ctx, cancel := context.WithTimeout(t.Context(), 30*time.Second)
			if err := r.Flush(ctx); !errors.Is(err, want) {
				t.Errorf("Flush returned %v, want %v", err, want)
			}
			cancel()
		}
		r.wantConfirmed(t, 10)
	})
}

func TestFlushReportsWhatAnEarlierRunFailedToSend(t *testing.T) {
	t.Parallel()
	synctest.Test(t, func(t *testing.T) {
		first := running(t, cap.Options{})
		publishAll(t, first, "t", "m")
		mustDo(t, first.Stop(t.Context()))
		if err := first.again(t, cap.Options{}).start(t).Flush(t.Context()); !strings.Contains(fmt.Sprint(err), transport.ErrUnroutable.Error()) {
			t.Errorf("Flush returned %v, want the unroutable message", err)
		}
	})
}

func TestFlushFindsAnEarlierRunsRetryBehindALiveInstancesBacklog(t *testing.T) {
	t.Parallel()
	synctest.Test(t, func(t *testing.T) {
		first := running(t, cap.Options{})
		live := first.again(t, cap.Options{}).start(t)
		publishAll(t, first, "leftover", "m")
		publishAll(t, live, "t", names("m", storage.MaxPage)...)
		elapse(100 * time.Millisecond)
		mustDo(t, first.Stop(t.Context()))
		if err := first.again(t, cap.Options{}).start(t).Flush(t.Context()); !strings.Contains(fmt.Sprint(err), "leftover") {
			t.Errorf("Flush returned %v, want the stopped instance's message", err)
		}
	})
}

func TestFlushNamesTheStalledStage(t *testing.T) {
	t.Parallel()
	synctest.Test(t, func(t *testing.T) {
		r, f := newRig(t, cap.Options{}).withFaults(t, cap.Options{AllowUnroutable: true})
		defer f.clear()
		f.set(errInjected, "Settle")
		publishAll(t, r.start(t), "t", "m")
		if err := r.Flush(t.Context()); !strings.Contains(fmt.Sprint(err), "outcomes in the outbox: injected fault") {
			t.Errorf("Flush returned %v, want the stage and its error", err)
		}
	})
}
