package enginetest

import (
	"context"
	"testing"
	"testing/synctest"
	"time"

	"github.com/capbus/gocap/cap"
	"github.com/capbus/gocap/cap/internal/testrig"
	"github.com/capbus/gocap/operator"
	"github.com/capbus/gocap/storage"
	"github.com/capbus/gocap/subscribe"
	"github.com/capbus/gocap/transport"
	"github.com/capbus/gocap/transport/memqueue"
)

// longStop is a service that has been off for 25 hours. The broker has not got its acknowledgements of 50 orders.
type longStop struct {
	*testrig.Rig

	charges *testrig.Journal
	billing subscribe.Subscription
	mail    subscribe.Subscription // of another group, without duplicates
}

const unacknowledged = 50

func newLongStop(t *testing.T, opts cap.Options) *longStop {
	t.Helper()
	s := &longStop{Rig: testrig.New(t, cap.Options{}), charges: testrig.NewJournal()}
	s.billing = subscribe.To("order", s.charges.Handler, subscribe.Group("billing"))
	s.mail = subscribe.To("mail", testrig.Discard[string], subscribe.Group("mail"))
	s.Queue = memqueue.New(memqueue.Config{Linger: 30 * oneDay})
	s.Queue.Record(unacknowledged)
	r := s.Again(t, opts, s.billing, s.mail).Started(t)
	testrig.PublishNumbers(t, r, "order", unacknowledged, 0)
	testrig.Elapse(time.Minute)
	testrig.MustDo(t, r.Stop(t.Context()))
	for _, m := range s.Queue.Sent() {
		s.Queue.Inject(m)
	}
	testrig.Elapse(25 * time.Hour)
	return s
}

func (s *longStop) wantRows(t *testing.T, group string, want int) {
	t.Helper()
	n := 0
	for _, rec := range s.Store.Records(storage.Inbox) {
		if rec.Group == group {
			n++
		}
	}
	if n != want {
		t.Errorf("group %s has %d rows, want %d", group, n, want)
	}
}

// wantOneChargeEach also checks that the ids are deleted in the end.
func (s *longStop) wantOneChargeEach(t *testing.T) {
	t.Helper()
	testrig.Elapse(16 * time.Minute)
	if n, err := s.Queue.Backlog(t.Context(), transport.Source{Group: "billing.v1"}); n != 0 || err != nil {
		t.Errorf("the broker still has %d messages: %v", n, err)
	}
	testrig.WantNumbers(t, s.charges, unacknowledged, 0)
	s.wantRows(t, "billing", 0)
}

// rebalancingQueue needs half a minute to deliver, as a broker that rebalances its consumers.
type rebalancingQueue struct{ *memqueue.Queue }

func (q rebalancingQueue) Receive(ctx context.Context, src transport.Source, deliver func(context.Context, []transport.Delivery)) error {
	testrig.Pause(30 * time.Second)
	return q.Queue.Receive(ctx, src, deliver)
}

// keepingQueue keeps the messages of a paused group, as a broker does.
type keepingQueue struct{ *memqueue.Queue }

func (q keepingQueue) Traits() transport.Traits {
	traits := q.Queue.Traits()
	traits.LocalQueue = ""
	return traits
}

func TestIDsOutlastALongStop(t *testing.T) {
	t.Parallel()
	for name, opts := range map[string]cap.Options{
		"default":         {},
		"only ids":        {KeepOnlyIDsFor: oneDay},
		"frequent rounds": {CollectorCleaningInterval: time.Second},
	} {
		t.Run(name, func(t *testing.T) {
			t.Parallel()
			synctest.Test(t, func(t *testing.T) {
				s := newLongStop(t, opts)
				opts.Transport = rebalancingQueue{s.Queue}
				s.Again(t, opts, s.billing, s.mail).Started(t)
				s.wantOneChargeEach(t)
			})
		})
	}
}

func TestIDsStayWhileTheirGroupDoesNotReceive(t *testing.T) {
	t.Parallel()
	// Each case starts the service so that billing receives nothing, and returns the end of that.
	for name, start := range map[string]func(*testing.T, *longStop) (end func()){
		"the broker is down": func(t *testing.T, s *longStop) func() {
			t.Helper()
			s.Queue.Disconnect()
			s.Again(t, cap.Options{}, s.billing, s.mail).Started(t)
			return s.Queue.Reconnect
		},
		"its receivers fail": func(t *testing.T, s *longStop) func() {
			t.Helper()
			r, faults := s.WithFaults(t, cap.Options{}, s.billing, s.mail)
			faults.Set(testrig.ErrInjected, "Receive")
			r.Started(t)
			return faults.Clear
		},
		"its inserts fail": func(t *testing.T, s *longStop) func() {
			t.Helper()
			r, faults := s.WithFaults(t, cap.Options{}, s.billing, s.mail)
			faults.Set(testrig.ErrInjected, "Accept")
			r.Started(t)
			return faults.Clear
		},
		"it is paused": func(t *testing.T, s *longStop) func() {
			t.Helper()
			testrig.Done(t, 1)(s.MustOperator(t).Pause(t.Context(), "billing", operator.PauseOptions{Force: true}))
			s.Again(t, cap.Options{Transport: keepingQueue{s.Queue}}, s.billing, s.mail).Started(t)
			return func() { testrig.Done(t, 1)(s.MustOperator(t).Resume(t.Context(), "billing")) }
		},
		"only a publisher runs": func(t *testing.T, s *longStop) func() {
			t.Helper()
			s.Again(t, cap.Options{}).Started(t)
			return func() { s.Again(t, cap.Options{}, s.billing, s.mail).Started(t) }
		},
		"only another role runs": func(t *testing.T, s *longStop) func() {
			t.Helper()
			s.Again(t, cap.Options{}, s.mail).Started(t)
			return func() { s.Again(t, cap.Options{}, s.billing).Started(t) }
		},
	} {
		t.Run(name, func(t *testing.T) {
			t.Parallel()
			synctest.Test(t, func(t *testing.T) {
				s := newLongStop(t, cap.Options{})
				end := start(t, s)
				testrig.Elapse(20*time.Minute - time.Second) // a round follows the end at once
				s.wantRows(t, "billing", unacknowledged)
				end()
				s.wantOneChargeEach(t)
			})
		})
	}
}

func TestAnAbsentGroupDoesNotStopTheCleanupOfOthers(t *testing.T) {
	t.Parallel()
	synctest.Test(t, func(t *testing.T) {
		s := newLongStop(t, cap.Options{})
		r := s.Again(t, cap.Options{SucceedMessageExpiredAfter: 2 * time.Minute}, s.mail).Started(t)
		testrig.PublishNumbers(t, r, "mail", 3, 0)
		testrig.Elapse(6 * time.Minute)
		s.wantRows(t, "mail", 0)
		s.wantRows(t, "billing", unacknowledged)
	})
}

func TestProgramThatRunsBrieflyCleansUpInTheEnd(t *testing.T) {
	t.Parallel()
	synctest.Test(t, func(t *testing.T) {
		s := newLongStop(t, cap.Options{})
		for _, want := range []int{unacknowledged, unacknowledged, 0} {
			r := s.Again(t, cap.Options{}, s.billing).Started(t)
			testrig.Elapse(10 * time.Second)
			testrig.MustDo(t, r.Stop(t.Context()))
			s.wantRows(t, "billing", want)
			testrig.Elapse(7 * oneDay)
		}
		testrig.WantNumbers(t, s.charges, unacknowledged, 0)
	})
}

func TestIDsStayWhileTheirDuplicatesAreBehindABacklog(t *testing.T) {
	t.Parallel()
	synctest.Test(t, func(t *testing.T) {
		s := newLongStop(t, cap.Options{})
		duplicates := s.Queue.Sent()
		s.Queue = memqueue.New(memqueue.Config{Linger: 30 * oneDay})
		slow := subscribe.To("slow", func(context.Context, string) error {
			testrig.Pause(2 * time.Second)
			return nil
		}, subscribe.Group("billing"))
		s.Again(t, cap.Options{Transport: keepingQueue{s.Queue}, MaxInboxBacklog: 100, Concurrency: 2}, s.billing, s.mail, slow).Started(t)
		for range 3000 {
			s.Queue.Inject(&transport.Message{ID: cap.NewID(), Topic: "slow", Body: []byte(`""`)})
		}
		for _, m := range duplicates {
			s.Queue.Inject(m)
		}
		testrig.Elapse(time.Hour)
		testrig.WantNumbers(t, s.charges, unacknowledged, 0)
	})
}

func TestIDsStayWhileARunningInstanceCannotStoreTheirDuplicates(t *testing.T) {
	t.Parallel()
	synctest.Test(t, func(t *testing.T) {
		j := testrig.NewJournal()
		opts := cap.Options{PollInterval: 10 * time.Second, SucceedMessageExpiredAfter: 2 * time.Hour}
		r, faults := testrig.New(t, cap.Options{}).WithFaults(t, opts, subscribe.To("t", j.Handler))
		r.Started(t)
		testrig.Elapse(30 * time.Minute)
		testrig.MustDo(t, r.Publish(t.Context(), cap.NoTx, "t", "a"))
		testrig.Elapse(time.Second)
		faults.Set(testrig.ErrInjected, "Accept")
		r.Queue.Inject(r.Queue.Sent()[0])
		testrig.Elapse(3 * time.Hour)
		faults.Clear()
		testrig.Elapse(10 * time.Minute)
		j.Is(t, "a")
	})
}
