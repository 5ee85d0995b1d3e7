package enginetest

import (
	"context"
	"errors"
	"slices"
	"strings"
	"testing"
	"testing/synctest"
	"time"

	"github.com/capbus/gocap/cap"
	"github.com/capbus/gocap/cap/internal/testrig"
	"github.com/capbus/gocap/internal/message/lasterror"
	"github.com/capbus/gocap/internal/testkit/faultstore"
	"github.com/capbus/gocap/operator"
	"github.com/capbus/gocap/storage"
	"github.com/capbus/gocap/subscribe"
)

// reusedIDs returns the inbox rows that have failed because another message has their id.
func reusedIDs(r *testrig.Rig) []*storage.Record {
	return slices.DeleteFunc(r.Store.Records(storage.Inbox), func(rec *storage.Record) bool {
		return rec.Status != storage.Failed || !lasterror.ReusedID.Is(rec.LastError)
	})
}

func TestOneIDForTwoTenantsIsRefused(t *testing.T) {
	t.Parallel()
	r := testrig.New(t, cap.Options{TenantHeader: "tenant"})
	job := func(tenant, order string) cap.Outgoing {
		return cap.Outgoing{Topic: "t", Msg: order, Opts: []cap.PublishOption{cap.WithID(cap.IDFor("t", order)), cap.WithHeader("tenant", tenant)}}
	}
	testrig.MustDo(t, r.PublishMany(t.Context(), cap.NoTx, job("a", "7"), job("", "from before tenants")))
	for name, c := range map[string]struct {
		msgs []cap.Outgoing
		want error
	}{
		"the same tenant":           {[]cap.Outgoing{job("a", "7")}, cap.ErrDuplicate},
		"for all tenants":           {[]cap.Outgoing{job("", "7")}, cap.ErrDuplicate},
		"after one without tenant":  {[]cap.Outgoing{job("a", "from before tenants")}, cap.ErrDuplicate},
		"twice for one tenant":      {[]cap.Outgoing{job("a", "8"), job("a", "8")}, cap.ErrDuplicate},
		"another tenant":            {[]cap.Outgoing{job("b", "7")}, storage.ErrOtherTenant},
		"two tenants in one call":   {[]cap.Outgoing{job("a", "8"), job("b", "8")}, storage.ErrOtherTenant},
		"another tenant in a batch": {[]cap.Outgoing{job("b", "8"), job("b", "7")}, storage.ErrOtherTenant},
	} {
		err := r.PublishMany(t.Context(), cap.NoTx, c.msgs...)
		if !errors.Is(err, c.want) || errors.Is(err, cap.ErrDuplicate) == strings.Contains(err.Error(), "add the tenant") {
			t.Errorf("%s: %v, want %v", name, err, c.want)
		}
	}
}

func TestInboxKeepsTheMessageOfAnotherTenant(t *testing.T) {
	t.Parallel()
	synctest.Test(t, func(t *testing.T) {
		j := testrig.NewJournal()
		r := testrig.Running(t, cap.Options{TenantHeader: "tenant"}, subscribe.To("t", func(ctx context.Context, s string) error {
			return j.Handler(ctx, s+" of "+cap.TenantFromContext(ctx))
		}))
		for _, tenant := range []string{"a", "b", "c", "b", "a"} {
			inject(r, requestAgain(t, r, "receipt", cap.WithHeader("tenant", tenant)))
		}
		j.Is(t, "receipt of a")
		if kept := reusedIDs(r); len(kept) != 2 || !strings.Contains(kept[0].LastError, "add the tenant") {
			t.Fatalf("kept as failed: %+v", kept)
		}
		failed := operator.Filter{Box: operator.Received, States: []operator.State{operator.Failed}}
		testrig.Done(t, 2)(r.MustOperator(t).RetryMatching(t.Context(), failed, operator.Bulk{}))
		testrig.Elapse(3 * time.Second)
		if got := j.Sorted(); !slices.Equal(got, []string{"receipt of a", "receipt of b", "receipt of c"}) { // they have no key, and so no order
			t.Errorf("handled %q", got)
		}
	})
}

func TestPublishReportsADuplicateWhileTheInboxWouldDropIt(t *testing.T) {
	t.Parallel()
	const retention = 48 * time.Minute
	for name, c := range map[string]struct {
		first     func(ctx context.Context, attempt int) error
		freeAfter time.Duration
	}{
		"quick":    {func(context.Context, int) error { return nil }, retention},
		"rejected": {func(context.Context, int) error { return subscribe.Reject(errors.New("no")) }, retention},
		"slow": {func(context.Context, int) error {
			time.Sleep(20 * time.Minute)
			return nil
		}, retention + 20*time.Minute},
		"retried after the retention": {func(_ context.Context, attempt int) error {
			if attempt == 1 {
				return subscribe.RetryAfter(time.Hour, errors.New("later"))
			}
			return nil
		}, retention + time.Hour},
	} {
		t.Run(name, func(t *testing.T) {
			t.Parallel()
			synctest.Test(t, func(t *testing.T) {
				j := testrig.NewJournal()
				opts := cap.Options{SucceedMessageExpiredAfter: retention, CollectorCleaningInterval: time.Minute}
				r := testrig.Running(t, opts, subscribe.To("t", func(ctx context.Context, s string) error {
					if info, _ := cap.InfoFromContext(ctx); s == "first" {
						return c.first(ctx, info.Attempt)
					}
					return j.Handler(ctx, s)
				}, subscribe.Timeout(time.Hour)))
				r.Again(t, opts).Started(t) // its Collector has no subscription of its own
				begun := time.Now()
				testrig.MustDo(t, r.Publish(t.Context(), cap.NoTx, "t", "first", cap.WithID(uniqueID())))
				err := cap.ErrDuplicate
				for errors.Is(err, cap.ErrDuplicate) && time.Since(begun) < 2*c.freeAfter {
					testrig.Elapse(30 * time.Second)
					err = r.Publish(t.Context(), cap.NoTx, "t", "second", cap.WithID(uniqueID()))
				}
				testrig.MustDo(t, err)
				if took := time.Since(begun); took < c.freeAfter || took > c.freeAfter+5*time.Minute {
					t.Errorf("the id was free after %s, want %s", took, c.freeAfter)
				}
				testrig.Elapse(3 * time.Second)
				j.Is(t, "second")
			})
		})
	}
}

func TestManyWaitingJobsDoNotKeepOtherRowsInTheOutbox(t *testing.T) {
	t.Parallel()
	synctest.Test(t, func(t *testing.T) {
		const jobs, retention = 35, 10 * time.Minute
		opts := cap.Options{SucceedMessageExpiredAfter: retention, CollectorCleaningInterval: time.Minute, CollectorBatchSize: 10}
		later := func(context.Context, int) error { return subscribe.RetryAfter(time.Hour, errors.New("later")) }
		r := testrig.Running(t, opts, subscribe.To("job", later), subscribe.To("other", testrig.Discard[int]))
		for i := range jobs {
			testrig.MustDo(t, r.Publish(t.Context(), cap.NoTx, "job", i, cap.WithID(cap.NewID())))
		}
		testrig.Elapse(time.Second)
		for i := range jobs {
			testrig.MustDo(t, r.Publish(t.Context(), cap.NoTx, "other", i))
		}
		testrig.Elapse(retention + 90*time.Second)
		rows := r.Store.Records(storage.Outbox)
		if len(rows) != jobs || slices.ContainsFunc(rows, func(rec *storage.Record) bool { return rec.Topic != "job" }) {
			t.Errorf("the outbox has %d rows, want those of the %d jobs", len(rows), jobs)
		}
	})
}

func TestWaitingJobsDoNotEndALongRoundOfTheCollector(t *testing.T) {
	t.Parallel()
	synctest.Test(t, func(t *testing.T) {
		const jobs, othersPerJob, interval = 40, 4, 5 * time.Minute
		r := testrig.New(t, cap.Options{})
		slow := faultstore.Wrap(r.Store, faultstore.Hooks{Purge: func(ctx context.Context, p storage.Purge) (int, error) {
			testrig.Pause(time.Second)
			return r.Store.Purge(ctx, p)
		}})
		opts := cap.Options{Storage: slow, SucceedMessageExpiredAfter: time.Minute, CollectorCleaningInterval: interval, CollectorBatchSize: 10}
		later := func(context.Context, int) error { return subscribe.RetryAfter(time.Hour, errors.New("later")) }
		r = r.Again(t, opts, subscribe.To("job", later), subscribe.To("other", testrig.Discard[int])).Started(t)
		for i := range jobs {
			testrig.MustDo(t, r.Publish(t.Context(), cap.NoTx, "job", i, cap.WithID(cap.NewID())))
			for range othersPerJob {
				testrig.MustDo(t, r.Publish(t.Context(), cap.NoTx, "other", i))
			}
			testrig.Elapse(time.Second)
		}
		testrig.Elapse(2 * interval)
		if rows := r.Store.Records(storage.Outbox); len(rows) != jobs {
			t.Errorf("the outbox has %d rows, want those of the %d jobs", len(rows), jobs)
		}
	})
}
