package capshard_test

import (
	"context"
	"errors"
	"slices"
	"testing"
	"testing/synctest"
	"time"

	"github.com/capbus/gocap/cap"
	"github.com/capbus/gocap/operator"
	"github.com/capbus/gocap/subscribe"
)

func (s *service) operators() operator.Services {
	s.t.Helper()
	ops, err := s.Operators()
	must(s.t, err)
	return ops
}

// wantDeliveries compares the deliveries of a message's flow, as "group in service".
func (s *service) wantDeliveries(id string, want ...string) {
	s.t.Helper()
	flow, err := s.operators().Flow(s.t.Context(), id)
	must(s.t, err)
	var got []string
	for _, d := range flow.Root.Deliveries {
		got = append(got, d.Group+" in "+d.Service)
	}
	if !slices.Equal(got, want) {
		s.t.Errorf("the flow has %q, want %q", got, want)
	}
}

func TestFlowAndMapShowOnlyWhereAMessageCanGo(t *testing.T) {
	t.Parallel()
	synctest.Test(t, func(t *testing.T) {
		s := newService(t)
		s.start(subscribe.To("order", s.handle), subscribe.To("refund", s.handle, subscribe.Group("refunds")))
		handled, delayed := cap.NewID(), cap.NewID()
		s.publish("b", "1", cap.WithID(handled))
		s.want(time.Minute, "b:1")
		s.publish("b", "2", cap.WithID(delayed), cap.WithDelay(time.Hour))
		s.wantDeliveries(delayed, "test in a", "test in b", "test in home")
		for range 2 { // running, and then stopped
			s.wantDeliveries(handled, "test in b")
			topics, _ := s.operators().Topics(t.Context())
			i := slices.IndexFunc(topics, func(topic operator.Topic) bool { return topic.Name == "order" })
			if len(topics) != 2 || i < 0 || len(topics[i].Subscribers) != 2 {
				t.Errorf("the map has %+v", topics)
			}
			must(t, s.Stop(t.Context()))
		}
	})
}

func TestForwardingIsNotTheResultOfAJob(t *testing.T) {
	t.Parallel()
	synctest.Test(t, func(t *testing.T) {
		s := newService(t)
		s.start(subscribe.To("order", func(context.Context, string) error { return subscribe.Reject(errors.New("declined")) }))
		home, shard, id := s.operators()[0], s.operators()[2], cap.NewID()
		want := func(op *operator.Operator, state operator.JobState) {
			t.Helper()
			if job, err := op.Job(t.Context(), id); err != nil || job.State != state {
				t.Errorf("in %s, the job is %q, want %q; %v", op.Service(), job.State, state, err)
			}
		}
		s.down.Store(true)
		s.publish("b", "1", cap.WithID(id))
		pass(time.Minute)
		want(home, operator.JobWaiting)
		s.down.Store(false)
		pass(5 * time.Minute)
		want(shard, operator.JobFailed)
		want(home, operator.JobWaiting) // as for any handler with another database
		s.wantDeliveries(id, "test in b", "test in home")
	})
}

func TestForwardingIsNotARunOfASchedule(t *testing.T) {
	t.Parallel()
	synctest.Test(t, func(t *testing.T) {
		s := newService(t)
		s.cfg.Options.Schedules = []cap.Schedule{{Name: "billing", Every: time.Hour, Topic: "order", Payload: "1", Headers: map[string]string{"tenant": "b"}}}
		s.start(subscribe.To("order", func(context.Context, string) error { return subscribe.Reject(errors.New("declined")) }))
		pass(time.Hour + time.Minute)
		all := s.operators()
		home := all[:1]
		for want, inView := range map[operator.RunOutcome]operator.Services{"failed": all, operator.RunNotInView: home} {
			histories, unavailable, err := all[0].ScheduleHistories(t.Context(), "billing", inView)
			must(t, err)
			if len(unavailable) > 0 || len(histories) != 1 || len(histories[0].Runs) != 1 || histories[0].Runs[0].Outcome != want {
				t.Errorf("with %d databases in view, got %+v and %v, want one run that is %q", len(inView), histories, unavailable, want)
			}
		}
	})
}
