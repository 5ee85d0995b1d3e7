package cap_test

import (
	"context"
	"errors"
	"fmt"
	"slices"
	"strings"
	"sync/atomic"
	"testing"
	"testing/synctest"
	"time"

	"github.com/capbus/gocap/cap"
	"github.com/capbus/gocap/internal/faultstore"
	"github.com/capbus/gocap/internal/testenv"
	"github.com/capbus/gocap/storage"
	"github.com/capbus/gocap/subscribe"
	"github.com/capbus/gocap/transport"
)

// Each method fails in turn while every kind of work is pending. Health must name
// the stage and the error for as long as the fault lasts, and recover afterwards.
func TestHealthReportsEveryFailingMethod(t *testing.T) {
	t.Parallel()
	for _, c := range []struct {
		methods string
		err     error
		stage   string
	}{
		{"Check", errInjected, "storage:"},
		{"Begin", errInjected, "committing inbox transactions for subscription t"},
		{"SettleTx", errInjected, "committing inbox transactions for subscription t"},
		{"Commit", errInjected, "committing inbox transactions for subscription t"},
		{"Purge", errInjected, "deleting expired messages"},
		{"List", errInjected, "could not be read"},
		{"Beat", errInjected, "renewing the lease"},
		{"Beat Leave Join", errInjected, "acquiring a lease"},
		{"Accept", errInjected, "storing messages of group test"},
		{"Accept", errSilent, "storing messages of group test"},
		{"Due", errInjected, "polling the outbox"},
		{"Due", errSilent, "polling the inbox"},
		{"TakeOver", errInjected, "polling the outbox"},
		{"Heads", errInjected, "polling for ordered messages"},
		{"Claim", errInjected, "claiming delayed"},
		{"Settle", errInjected, "outcomes in the outbox"},
		{"Settle", errSilent, "outcomes in the outbox"},
		{"Unmatched", errInjected, "unmatched messages"},
		{"Split", errInjected, "unmatched messages"},
		{"Transport.Check", errInjected, "transport:"},
		{"Declare", fmt.Errorf("%w: %w", transport.ErrUnavailable, errInjected), "the broker has been unavailable"},
		{"Send", errInjected, "sending topic t"},
		{"Send", fmt.Errorf("%w: %w", transport.ErrBusy, errInjected), "sending topic t"},
		{"Send", fmt.Errorf("%w: %w", transport.ErrUnavailable, errInjected), "sending topic t"},
		{"Receive", errInjected, "group test receives nothing"},
		{"Ack", errInjected, "acknowledging messages of group test"},
	} {
		for name, hide := range map[string]faultstore.Interfaces{"": 0, " without Glancer and Sharer": faultstore.Glancer | faultstore.Sharer} {
			t.Run(c.methods+name, func(t *testing.T) {
				t.Parallel()
				synctest.Test(t, func(t *testing.T) { checkFailingMethods(t, hide, c.methods, c.err, c.stage) })
			})
		}
	}
}

func checkFailingMethods(t *testing.T, hide faultstore.Interfaces, methods string, fault error, stage string) {
	t.Helper()
	// After a pending-work check, Due is called only if the bus owns a row that is due.
	needsOwnedRows := methods == "Due" && hide&faultstore.Glancer == 0
	var snoozed atomic.Bool
	j, publisher := newJournal(), newRig(t, cap.Options{})
	opts := cap.Options{Storage: faultstore.Wrap(publisher.store, faultstore.Hooks{Hide: hide}), CollectorCleaningInterval: 5 * time.Second}
	r, f := publisher.withFaults(t, opts, subscribe.To("t", func(ctx context.Context, s string) error {
		if _, err := cap.TxFromContext(ctx); err != nil {
			return err
		}
		if needsOwnedRows && s == "plain" && !snoozed.Swap(true) {
			return subscribe.Snooze(time.Second)
		}
		return j.handler(ctx, s)
	}))
	if methods == "Receive" || methods == "Declare" {
		f.set(fault, methods)
	}
	r.start(t)
	synctest.Wait()
	f.set(fault, strings.Fields(methods)...)
	addEveryKindOfWork(t, publisher)
	if needsOwnedRows {
		elapse(2 * time.Second) // until the inbox has its row
		publishAll(t, r, "t", "plain")
		elapse(23 * time.Second)
	} else {
		elapse(25 * time.Second)
	}
	for range testenv.Sized(50, 10) {
		if h := r.Health(t.Context()); h.OK || !h.Alive || !anyHas(h.Reasons, stage, errInjected.Error()) {
			t.Fatalf("at %s: OK %t, Alive %t, reasons %q; want %q with its error", time.Now(), h.OK, h.Alive, h.Reasons, stage)
		}
		elapse(1300 * time.Millisecond)
	}
	f.clear()
	elapse(3 * time.Minute)
	wantHealth(t, "after the fault", r.Health(t.Context()), true, true, true)
	if got, want := slices.Compact(j.sorted()), []string{"delayed", "keyed", "plain", "unmatched"}; !slices.Equal(got, want) {
		t.Errorf("handled %q, want %q", got, want)
	}
}

func addEveryKindOfWork(t *testing.T, r *rig) {
	t.Helper()
	mustDo(t, r.Publish(t.Context(), cap.NoTx, "t", "plain"))
	mustDo(t, r.Publish(t.Context(), cap.NoTx, "t", "keyed", cap.WithKey("k")))
	mustDo(t, r.Publish(t.Context(), cap.NoTx, "t", "delayed", cap.WithDelay(time.Second)))
	r.addUnmatched(t, "{}", `"unmatched"`)
}

// addUnmatched stores a message of topic t as an instance without its subscription would.
func (r *rig) addUnmatched(t *testing.T, headers, body string) {
	t.Helper()
	m, err := r.store.Join(t.Context(), storage.Instance{Box: storage.Inbox, Version: "v1", Lease: time.Minute})
	mustDo(t, err)
	_, err = m.Accept(t.Context(), &storage.Record{ID: storage.ID{1}, Version: "v1", Group: "test", Topic: "t", MessageID: "1", Headers: []byte(headers), Body: []byte(body)})
	mustDo(t, errors.Join(err, m.Leave(t.Context())))
}

func TestHealthIgnoresABriefFault(t *testing.T) {
	t.Parallel()
	synctest.Test(t, func(t *testing.T) {
		r, f := newRig(t, cap.Options{}).withFaults(t, cap.Options{}, subscribe.To("t", newJournal().handler))
		r.start(t)
		f.set(errInjected, "Accept", "Due", "Settle", "Beat", "Claim", "Heads")
		addEveryKindOfWork(t, r)
		time.AfterFunc(2*time.Second, f.clear)
		for range 100 {
			elapse(300 * time.Millisecond)
			wantHealth(t, time.Now().String(), r.Health(t.Context()), true, true, true)
		}
	})
}

func TestHealthReportsABacklogThatNothingPicksUp(t *testing.T) {
	t.Parallel()
	synctest.Test(t, func(t *testing.T) {
		r, f := newRig(t, cap.Options{}).withFaults(t, cap.Options{StallTimeout: time.Minute},
			subscribe.To("t", func(context.Context, string) error { return subscribe.Snooze(2 * time.Second) }))
		publishAll(t, r.start(t), "t", "received")
		elapse(time.Second)
		f.set(errNoRows, "Due")
		publishAll(t, r, "t", "unsent")
		elapse(50 * time.Second)
		wantHealth(t, "before StallTimeout", r.Health(t.Context()), true, true, true)
		elapse(15 * time.Second)
		wantHealth(t, "after StallTimeout", r.Health(t.Context()), false, true, true, "handling the inbox of group test", "sending the outbox")
		f.clear()
		elapse(2 * time.Second)
		wantHealth(t, "after the fault", r.Health(t.Context()), true, true, true)
	})
}

func TestHealthAcceptsABacklogThatAnotherInstanceWorksOn(t *testing.T) {
	t.Parallel()
	synctest.Test(t, func(t *testing.T) {
		opts := cap.Options{StallTimeout: time.Minute, Concurrency: 1}
		slow := subscribe.To("t", func(context.Context, string) error { pause(15 * time.Second); return nil })
		busy := running(t, opts, slow)
		for _, body := range names("m", 20) {
			publishAll(t, busy, "t", body)
			elapse(2 * time.Second)
		}
		idle := busy.again(t, opts, slow).start(t)
		for range 25 {
			elapse(10 * time.Second)
			wantHealth(t, "busy instance", busy.Health(t.Context()), true, true, true)
			wantHealth(t, "idle instance", idle.Health(t.Context()), true, true, true)
		}
	})
}

func TestHealthReportsHandlersThatHangOrKeepFailing(t *testing.T) {
	t.Parallel()
	synctest.Test(t, func(t *testing.T) {
		j, release := newJournal(), make(chan struct{})
		r := running(t, cap.Options{Concurrency: 4, FailedRetryCount: 12},
			subscribe.To("t", j.blocking(release), subscribe.Name("hangs")),
			subscribe.To("t", j.blocking(release), subscribe.Name("slow"), subscribe.Timeout(time.Hour)),
			subscribe.To("t", func(context.Context, string) error { return errInjected }, subscribe.Name("fails")))
		id := cap.NewID()
		mustDo(t, r.Publish(t.Context(), cap.NoTx, "t", "m", cap.WithID(id)))
		elapse(6 * time.Minute)
		h := r.Health(t.Context())
		wantHealth(t, "after StallTimeout", h, false, true, true, errInjected.Error(), "subscription hangs")
		if len(h.Stalls) != 2 || len(h.Notes) != 0 {
			t.Errorf("stalls %+v, notes %q", h.Stalls, h.Notes)
		}
		close(release)
		elapse(4 * time.Minute)
		h = r.Health(t.Context())
		wantHealth(t, "with nothing pending", h, true, true, true)
		if !anyHas(h.Notes, "1 received", "failed permanently", id) {
			t.Errorf("notes %q, want the failed message", h.Notes)
		}
	})
}

func TestAnUnrecordedOutcomeIsLoggedWithItsMessageID(t *testing.T) {
	t.Parallel()
	synctest.Test(t, func(t *testing.T) {
		var log lockedBuffer
		r, f := newRig(t, cap.Options{}).withFaults(t, cap.Options{Logger: log.logger()}, subscribe.To("t", newJournal().handler))
		mustDo(t, r.Start(t.Context()))
		f.set(errInjected, "Settle")
		ids := []string{cap.NewID(), cap.NewID(), cap.NewID()}
		for _, id := range ids {
			mustDo(t, r.Publish(t.Context(), cap.NoTx, "t", "m", cap.WithID(id)))
			elapse(15 * time.Second)
		}
		if r.Stop(t.Context()) == nil {
			t.Error("Stop reported nothing, although outcomes were not recorded")
		}
		synctest.Wait()
		for _, id := range ids {
			if !log.has("outcomes not stored", id, errInjected.Error()) || !log.has("outcome not recorded", id, "box=received") || !log.has("outcome not recorded", id, "box=published") {
				t.Errorf("the log does not name message %s", id)
			}
		}
	})
}

func TestABusThatCannotPublishStartsButIsNotReady(t *testing.T) {
	t.Parallel()
	synctest.Test(t, func(t *testing.T) {
		r, f := newRig(t, cap.Options{}).withFaults(t, cap.Options{})
		f.set(storage.ErrNotWritable, "Check")
		wantHealth(t, "after Start", r.start(t).Health(t.Context()), false, true, false, "cannot be written")
	})
}
