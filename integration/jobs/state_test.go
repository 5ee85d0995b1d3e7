package jobs

import (
	"context"
	"errors"
	"fmt"
	"strings"
	"testing"
	"time"

	"github.com/capbus/gocap/cap"
	"github.com/capbus/gocap/integration/internal/harness"
	"github.com/capbus/gocap/internal/testkit/testwait"
	"github.com/capbus/gocap/operator"
	"github.com/capbus/gocap/subscribe"
	"github.com/capbus/gocap/transport/memqueue"
)

// waitForJob fails at once if the job is not found.
func waitForJob(t *testing.T, op *operator.Operator, id string, want operator.JobState) (job operator.Job) {
	t.Helper()
	testwait.Eventually(t, "the job is "+string(want), func() bool {
		var err error
		job, err = op.Job(t.Context(), id)
		harness.Must(t, err)
		return job.State == want
	})
	return job
}

func deleteSentRows(o *cap.Options) { o.SucceedMessageExpiredAfter = -1 }

func TestJobIsAlwaysFoundAndKeepsItsIDWithoutSentRows(t *testing.T) {
	t.Parallel()
	harness.EachDatabase(t, func(t *testing.T, kind string) {
		t.Helper()
		store := harness.OpenAnyStore(t, kind, harness.NewDSN(t, kind), 8)
		api, j := newAPI(t, store), new(harness.Journal) // only the worker has the option
		harness.StartBus(t, store, memqueue.New(memqueue.Config{}), harness.WithSubscriptions(harness.Subscribe("job", j.Handle)), deleteSentRows)
		op := operatorOf(t, api)
		var want []string
		for n := range 6 {
			name, id := fmt.Sprint(n), cap.NewID()
			opts := []cap.PublishOption{cap.WithID(id)}
			if n%2 == 0 {
				opts = append(opts, cap.WithKey("k"))
			}
			harness.Must(t, api.PublishMany(t.Context(), cap.NoTx,
				cap.Outgoing{Topic: "job", Msg: name, Opts: opts}, cap.Outgoing{Topic: "job", Msg: name + " without an id"}))
			want = append(want, name, name+" without an id")
			waitForJob(t, op, id, operator.JobSucceeded)
			harness.WaitStoreIdle(t, store)
			if err := api.Publish(t.Context(), cap.NoTx, "job", "again", opts...); !errors.Is(err, cap.ErrDuplicate) {
				t.Fatalf("the second request gives %v", err)
			}
		}
		j.Exactly(t, want)
		sent, err := op.List(t.Context(), operator.Filter{Box: operator.Published}, operator.Page{})
		if err != nil || len(sent.Messages) != 6 {
			t.Errorf("the outbox keeps %d rows: %v", len(sent.Messages), err)
		}
	})
}

func TestFailedUniqueJobIsFreedAtOnceByDeletingItsSentRow(t *testing.T) {
	t.Parallel()
	harness.EachDatabase(t, func(t *testing.T, kind string) {
		t.Helper()
		store := harness.OpenAnyStore(t, kind, harness.NewDSN(t, kind), 8)
		declined := errors.New("declined")
		results := map[string]error{"rejected": subscribe.Reject(declined), "used up": declined}
		run := harness.Subscribe("job", func(_ context.Context, job string) error { return results[job] }, subscribe.FailedRetryCount(1))
		api, id := newAPI(t, store), cap.IDFor("job", "17")
		op := operatorOf(t, api)
		for _, job := range []string{"rejected", "used up"} {
			harness.Must(t, api.Publish(t.Context(), cap.NoTx, "job", job, cap.WithID(id)))
			waitForJob(t, op, id, operator.JobWaiting) // also beside the failed row of the request before
			worker := startWorker(t, store, run)
			m := waitForJob(t, op, id, operator.JobFailed).Message
			if m.Rejected != (job == "rejected") || m.LastError != declined.Error() {
				t.Errorf("%s: the operator shows %+v", job, m)
			}
			harness.WaitStoreIdle(t, store)
			harness.Stop(t, worker)
			if err := api.Publish(t.Context(), cap.NoTx, "job", "too early", cap.WithID(id)); !errors.Is(err, cap.ErrDuplicate) {
				t.Fatalf("a request after the failure gives %v", err)
			}
			_, err := op.Delete(t.Context(), operator.Published, id)
			harness.Must(t, err)
		}
		harness.Must(t, api.Publish(t.Context(), cap.NoTx, "job", "good", cap.WithID(id)))
		startWorker(t, store, run)
		waitForJob(t, op, id, operator.JobSucceeded)
	})
}

// The outbox and the inbox delete their expired rows at different times.
func TestJobDoesNotWaitAgainAfterItsRowsHaveExpired(t *testing.T) {
	t.Parallel()
	harness.EachDatabase(t, func(t *testing.T, kind string) {
		t.Helper()
		store := harness.OpenAnyStore(t, kind, harness.NewDSN(t, kind), 8)
		j, id := new(harness.Journal), cap.NewID()
		worker := harness.StartBus(t, store, memqueue.New(memqueue.Config{}), harness.WithSubscriptions(harness.Subscribe("job", j.Handle)),
			func(o *cap.Options) {
				o.SucceedMessageExpiredAfter = time.Second
				o.CollectorCleaningInterval = harness.Never
			})
		op := operatorOf(t, worker)
		harness.Must(t, worker.Publish(t.Context(), cap.NoTx, "job", "x", cap.WithID(id)))
		_, err := op.Delete(t.Context(), operator.Received, waitForJob(t, op, id, operator.JobSucceeded).Message.ID)
		harness.Must(t, err)
		testwait.Eventually(t, "the job is not found", func() bool {
			_, err := op.Job(t.Context(), id)
			return errors.Is(err, operator.ErrNotFound)
		})
	})
}

func TestJobThatIsRequestedAgainWaitsBesideASucceededSubscription(t *testing.T) {
	t.Parallel()
	store := harness.NewStore(t, "sqlite")
	api, id := newAPI(t, store), cap.NewID()
	op := operatorOf(t, api)
	worker := startWorker(t, store,
		harness.Subscribe("job", new(harness.Journal).Handle, subscribe.Name("succeeds")),
		harness.Subscribe("job", reject, subscribe.Name("fails")))
	harness.Must(t, api.Publish(t.Context(), cap.NoTx, "job", "x", cap.WithID(id)))
	waitForJob(t, op, id, operator.JobFailed)
	harness.WaitStoreIdle(t, store)
	harness.Stop(t, worker)
	_, err := op.Delete(t.Context(), operator.Published, id)
	harness.Must(t, err)
	harness.Must(t, api.Publish(t.Context(), cap.NoTx, "job", "y", cap.WithID(id)))
	if job, err := op.Job(t.Context(), id); err != nil || job.State != operator.JobWaiting {
		t.Errorf("the job is %q: %v", job.State, err)
	}
}

func reject(context.Context, string) error { return subscribe.Reject(errors.New("declined")) }

func TestGivenUpJobIsNotRejectedBecauseOfAnEarlierFailure(t *testing.T) {
	t.Parallel()
	store := harness.NewStore(t, "sqlite")
	api, id := newAPI(t, store), cap.NewID()
	op := operatorOf(t, api)
	worker := startWorker(t, store, harness.Subscribe("job", reject))
	harness.Must(t, api.Publish(t.Context(), cap.NoTx, "job", "x", cap.WithID(id)))
	row := waitForJob(t, op, id, operator.JobFailed).Message.ID
	harness.WaitStoreIdle(t, store)
	harness.Stop(t, worker)
	_, err := op.Retry(t.Context(), operator.Received, row)
	harness.Must(t, err)
	waitForJob(t, op, id, operator.JobWaiting)
	_, err = op.GiveUp(t.Context(), operator.Received, row)
	harness.Must(t, err)
	if m := waitForJob(t, op, id, operator.JobFailed).Message; m.Rejected || !strings.HasSuffix(m.LastError, "declined") {
		t.Errorf("the operator shows %+v", m)
	}
}

func TestJobWithAKeyAndCompactedRows(t *testing.T) {
	t.Parallel()
	harness.EachDatabase(t, func(t *testing.T, kind string) {
		t.Helper()
		store := harness.OpenAnyStore(t, kind, harness.NewDSN(t, kind), 8)
		results := map[string]error{"retries": subscribe.RetryAfter(time.Hour, errors.New("busy")), "snoozes": subscribe.Snooze(time.Hour)}
		run := harness.Subscribe("job", func(_ context.Context, job string) error { return results[job] })
		bus := harness.StartBus(t, store, memqueue.New(memqueue.Config{}), harness.WithSubscriptions(run), deleteSentRows,
			func(o *cap.Options) { o.KeepOnlyIDsFor = 48 * time.Hour })
		op := operatorOf(t, bus)
		for _, c := range []struct {
			job, key string
			want     operator.JobState
		}{
			{"retries", "a", operator.JobRetrying},
			{"is behind it", "a", operator.JobWaiting},
			{"snoozes", "b", operator.JobDelayed},
			{"is compacted", "c", operator.JobSucceeded},
		} {
			id := cap.NewID()
			harness.Must(t, bus.Publish(t.Context(), cap.NoTx, "job", c.job, cap.WithKey(c.key), cap.WithID(id)))
			testwait.Eventually(t, "the job that "+c.job+" is "+string(c.want), func() bool {
				job, err := op.Job(t.Context(), id)
				harness.Must(t, err)
				return job.State == c.want && job.Message.Box == operator.Received.String()
			})
		}
	})
}
