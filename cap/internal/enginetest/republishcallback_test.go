package enginetest

import (
	"context"
	"fmt"
	"strings"
	"sync/atomic"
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

func TestNewPublicationWaitsForTheFailureCallback(t *testing.T) {
	t.Parallel()
	for name, c := range map[string]struct {
		opts      []subscribe.Option
		meanwhile []string
	}{
		"unordered": {[]subscribe.Option{subscribe.Unordered()}, []string{"bad", "other"}},
		"ordered":   {[]subscribe.Option{subscribe.Ordered()}, []string{"bad"}},
		"held":      {[]subscribe.Option{subscribe.Ordered(), subscribe.HoldOnFailure()}, []string{"bad", "other"}},
	} {
		t.Run(name, func(t *testing.T) {
			t.Parallel()
			synctest.Test(t, func(t *testing.T) {
				j, release := testrig.NewJournal(), make(chan struct{})
				opts := cap.Options{FailedThresholdCallback: func(_ context.Context, info cap.FailedInfo) {
					<-release
					j.Add("callback for " + string(info.Message.Body))
				}}
				r := testrig.Running(t, opts, subscribe.To("t", refusingBad(j), c.opts...))
				inject(r, laterCopy(requestAgain(t, r, "bad", cap.WithKey("k")), "good"))
				inject(r, &transport.Message{ID: "other", Topic: "t", Body: []byte(`"other"`)})
				j.Want(t, c.meanwhile...)
				close(release)
				testrig.Elapse(time.Minute)
				got := strings.Join(j.All(), ", ")
				if callback := strings.Index(got, `callback for "bad"`); len(j.All()) != 4 || callback < 0 || strings.Index(got, "good") < callback {
					t.Errorf("the calls are: %s", got)
				}
			})
		})
	}
}

func TestPostponedCallbackDelaysOnlyTheJobThatIsPublishedAgain(t *testing.T) {
	t.Parallel()
	synctest.Test(t, func(t *testing.T) {
		j, audit := testrig.NewJournal(), testrig.NewJournal()
		var ready atomic.Bool
		opts := cap.Options{FailedThresholdCallback: func(ctx context.Context, _ cap.FailedInfo) {
			if ready.Load() {
				j.Add("callback")
			} else {
				cap.PostponeCallback(ctx)
			}
		}}
		r := testrig.Running(t, opts, subscribe.To("t", refusingBad(j)), subscribe.To("#", audit.Handler))
		publish := func(body string) {
			testrig.MustDo(t, r.Publish(t.Context(), cap.NoTx, "t", body, cap.WithKey("k")))
			testrig.Elapse(5 * time.Second)
		}
		publish("before")
		requestAgain(t, r, "bad")
		inject(r, requestAgain(t, r, "good"))
		publish("after")
		testrig.Elapse(2 * time.Hour)
		testrig.MustDo(t, r.Stop(t.Context()))
		testrig.MustDo(t, r.Start(t.Context()))
		j.Is(t, "before", "bad", "after")

		ready.Store(true)
		testrig.Elapse(time.Minute)
		j.Is(t, "before", "bad", "after", "callback", "good")
		audit.Is(t, "before", "bad", "after")
		for _, row := range r.Store.Records(storage.Inbox) {
			if row.Status != storage.Succeeded {
				t.Errorf("the inbox has %+v", row)
			}
		}
	})
}

func TestPostponedCallbackDelaysOnlyTheKeyOfTheJobThatIsPublishedAgain(t *testing.T) {
	t.Parallel()
	for name, order := range map[string][]subscribe.Option{"default": nil, "ordered": {subscribe.Ordered()}} {
		t.Run(name, func(t *testing.T) {
			t.Parallel()
			synctest.Test(t, func(t *testing.T) {
				j := testrig.NewJournal()
				var ready atomic.Bool
				opts := cap.Options{FailedThresholdCallback: func(ctx context.Context, info cap.FailedInfo) {
					if ready.Load() {
						j.Add(fmt.Sprintf("callback for %s, %d attempt, rejected %t", info.Message.Body, info.Attempts, info.Rejected))
					} else {
						cap.PostponeCallback(ctx)
					}
				}}
				r := testrig.Running(t, opts, subscribe.To("t", func(ctx context.Context, s string) error {
					if s == "slow" {
						testrig.Pause(20 * time.Second)
					}
					return refusingBad(j)(ctx, s)
				}, order...))
				publish := func(body, key string) {
					testrig.MustDo(t, r.Publish(t.Context(), cap.NoTx, "t", body, cap.WithKey(key)))
					testrig.Elapse(3 * time.Second)
				}
				requestAgain(t, r, "bad", cap.WithKey("k"))
				publish("slow", "k")
				publish("before", "k")
				inject(r, requestAgain(t, r, "good", cap.WithKey("k")))
				publish("after", "k")
				publish("other", "l")
				j.Is(t, "bad", "other")
				testrig.Elapse(2 * time.Hour)
				testrig.MustDo(t, r.Stop(t.Context()))
				testrig.MustDo(t, r.Start(t.Context()))
				publish("another", "l")
				j.Is(t, "bad", "other", "slow", "before", "another")

				ready.Store(true)
				testrig.Elapse(2 * time.Minute)
				j.Is(t, "bad", "other", "slow", "before", "another", `callback for "bad", 1 attempt, rejected true`, "good", "after")
				for _, row := range r.Store.Records(storage.Inbox) {
					if row.Status != storage.Succeeded {
						t.Errorf("the inbox has %+v", row)
					}
				}
			})
		})
	}
}

func TestOvertakenPublicationKeepsAPostponedCallback(t *testing.T) {
	t.Parallel()
	synctest.Test(t, func(t *testing.T) {
		j := testrig.NewJournal()
		var ready atomic.Bool
		opts := cap.Options{FailedThresholdCallback: func(ctx context.Context, info cap.FailedInfo) {
			if ready.Load() {
				j.Add("callback for " + string(info.Message.Body))
			} else {
				cap.PostponeCallback(ctx)
			}
		}}
		r := testrig.Running(t, opts, subscribe.To("t", refusingBad(j), subscribe.Ordered()))
		first := requestAgain(t, r, "bad", cap.WithKey("k"))
		testrig.MustDo(t, r.Stop(t.Context()))
		newest := laterCopy(first, "newest")
		newest.ID = cap.NewID()
		newest.Headers[transport.HeaderID] = newest.ID
		r.Queue.Inject(laterCopy(first, "overtaken"))
		r.Queue.Inject(newest)
		testrig.MustDo(t, r.Start(t.Context()))
		testrig.Elapse(time.Minute)
		ready.Store(true)
		testrig.Elapse(time.Minute)
		j.Is(t, "bad", "newest", `callback for "bad"`, `callback for "overtaken"`)
	})
}

func TestNewPublicationRepeatsNoCallbackOfAnotherInstance(t *testing.T) {
	t.Parallel()
	synctest.Test(t, func(t *testing.T) {
		j := testrig.NewJournal()
		opts := cap.Options{FailedThresholdCallback: func(context.Context, cap.FailedInfo) {
			j.Add("callback begins")
			testrig.Pause(time.Minute)
			j.Add("callback ends")
		}}
		sub := subscribe.To("t", refusingBad(j), subscribe.Ordered())
		cutOff := opts
		cutOff.Storage = testrig.NewStore()
		queue := &withdrawingQueue{Queue: testrig.NewQueue()}
		queue.open, queue.withdraw = context.WithCancel(t.Context())
		cutOff.Transport = queue
		first := testrig.Running(t, cutOff, sub)
		m := &transport.Message{ID: uniqueID(), Topic: "t", Headers: map[string]string{transport.HeaderID: uniqueID(), transport.HeaderKey: "k"}}
		queue.Inject(laterCopy(m, "bad"))
		testrig.Elapse(10 * time.Second)
		queue.withdraw()
		opts.Storage = cutOff.Storage
		opts.Transport = queue.Queue
		testrig.Running(t, opts, sub)
		queue.Inject(laterCopy(m, "good"))
		testrig.Elapse(5 * time.Minute)
		j.Is(t, "bad", "callback begins", "callback ends", "good")
		testrig.MustDo(t, first.Stop(t.Context()))
	})
}

// withdrawingQueue receives nothing after withdraw.
type withdrawingQueue struct {
	*memqueue.Queue

	open     context.Context //nolint:containedctx // it ends the receivers
	withdraw context.CancelFunc
}

func (q *withdrawingQueue) Receive(ctx context.Context, src transport.Source, deliver func(context.Context, []transport.Delivery)) error {
	receiving, cancel := context.WithCancel(ctx)
	defer cancel()
	defer context.AfterFunc(q.open, cancel)()
	err := q.Queue.Receive(receiving, src, deliver)
	<-ctx.Done()
	return err
}
