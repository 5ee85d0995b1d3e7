package cap_test

import (
	"context"
	"slices"
	"strings"
	"testing"
	"testing/synctest"
	"time"

	"github.com/capbus/gocap/cap"
	"github.com/capbus/gocap/internal/faultstore"
	"github.com/capbus/gocap/operator"
	"github.com/capbus/gocap/storage"
	"github.com/capbus/gocap/subscribe"
)

func alwaysFails(context.Context, string) error { return errInjected }

// stoppedWith returns a stopped bus whose subscriptions have received one message
// of topic order.placed for each body.
func stoppedWith(t *testing.T, bodies []string, subs ...subscribe.Subscription) *rig {
	t.Helper()
	r := running(t, cap.Options{}, subs...)
	for _, body := range bodies {
		mustDo(t, r.Publish(t.Context(), cap.NoTx, "order.placed", body, cap.WithKey("k")))
	}
	elapse(time.Second)
	mustDo(t, r.Stop(t.Context()))
	return r
}

func (j *journal) want(t *testing.T, want ...string) {
	t.Helper()
	if got := j.all(); !slices.Equal(got, want) {
		t.Errorf("handled %q, want %q", got, want)
	}
}

func TestAWaitingRetryMovesToTheChangedSubscription(t *testing.T) {
	t.Parallel()
	synctest.Test(t, func(t *testing.T) {
		changed, kept := newJournal(), newJournal()
		old := stoppedWith(t, []string{"m"}, subscribe.To("order.placed", alwaysFails), subscribe.To("#", kept.handler))
		r := old.again(t, cap.Options{}, subscribe.To("order.*", changed.handler), subscribe.To("#", kept.handler)).start(t)
		elapse(50 * time.Second)
		changed.want(t) // not due yet
		elapse(12 * time.Second)
		changed.want(t, "m")
		kept.want(t, "m")
		for _, rec := range r.store.Records(storage.Inbox) {
			if rec.Subscriber == "order.placed" || rec.Status != storage.Succeeded {
				t.Errorf("a row of %s is %s", rec.Subscriber, rec.State())
			}
		}
	})
}

func TestAChangedSubscriptionWithoutAnOperatorInterface(t *testing.T) {
	t.Parallel()
	synctest.Test(t, func(t *testing.T) {
		j, old := newJournal(), stoppedWith(t, []string{"m"}, subscribe.To("order.placed", alwaysFails))
		store := faultstore.Wrap(old.store, faultstore.Hooks{Hide: faultstore.Operator})
		old.again(t, cap.Options{Storage: store, UnhandledAfter: time.Minute}, subscribe.To("order.*", j.handler)).start(t)
		elapse(3 * time.Minute)
		j.want(t, "m")
	})
}

func TestARetriedMessageMovesToTheChangedSubscription(t *testing.T) {
	t.Parallel()
	for _, age := range []time.Duration{time.Hour, 25 * time.Hour} {
		synctest.Test(t, func(t *testing.T) {
			j, old := newJournal(), stoppedWith(t, []string{"m"}, subscribe.To("order.placed", alwaysFails, subscribe.FailedRetryCount(1)))
			elapse(age)
			r := old.again(t, cap.Options{UnhandledAfter: time.Minute}, subscribe.To("order.*", j.handler)).start(t)
			elapse(time.Second)
			done(t, 1)(r.operates(t).RetryMatching(t.Context(), operator.Filter{Box: operator.Received}, operator.Bulk{}))
			elapse(2 * time.Second)
			if age == time.Hour {
				j.want(t, "m")
				return
			}
			// The row that would show that order.* has had the message may have expired.
			elapse(2 * time.Minute)
			j.want(t)
			if rec := r.row(t, storage.Inbox); !rec.Final || !strings.Contains(rec.LastError, "subscribe.Name") {
				t.Errorf("the message is %s: %s", rec.State(), rec.LastError)
			}
		})
	}
}

func TestAChangedSubscriptionKeepsTheOrderOfAKey(t *testing.T) {
	t.Parallel()
	synctest.Test(t, func(t *testing.T) {
		j, bodies := newJournal(), names("m", 30)
		old := stoppedWith(t, bodies[:29], subscribe.To("order.placed", alwaysFails, subscribe.Ordered()))
		mustDo(t, old.Publish(t.Context(), cap.NoTx, "order.placed", bodies[29], cap.WithKey("k")))
		old.again(t, cap.Options{}, subscribe.To("order.*", j.handler, subscribe.Ordered())).start(t)
		elapse(5 * time.Second)
		j.want(t, bodies...)
	})
}

// During a rolling deployment, an instance without the new subscription must neither
// handle its message again nor keep it from the instances that have it.
func TestAMessageOfAnAddedSubscriptionWaitsForIt(t *testing.T) {
	t.Parallel()
	synctest.Test(t, func(t *testing.T) {
		kept, added := newJournal(), newJournal()
		r := stoppedWith(t, []string{"m"}, subscribe.To("order.*", kept.handler), subscribe.To("order.placed", alwaysFails))
		r.again(t, cap.Options{}, subscribe.To("order.*", kept.handler)).start(t)
		elapse(3 * time.Minute)
		r.again(t, cap.Options{}, subscribe.To("order.*", kept.handler), subscribe.To("order.placed", added.handler)).start(t)
		elapse(2 * time.Second)
		kept.want(t, "m")
		added.want(t, "m")
	})
}
