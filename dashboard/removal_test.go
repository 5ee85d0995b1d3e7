package dashboard_test

import (
	"context"
	"net/http"
	"slices"
	"testing"
	"time"

	"github.com/capbus/gocap/cap"
	"github.com/capbus/gocap/operator"
	"github.com/capbus/gocap/subscribe"
	"github.com/capbus/gocap/transport"
)

// adoptedQueues is a broker whose queues have other names than their groups.
type adoptedQueues struct{ transport.Transport }

func (q adoptedQueues) Traits() transport.Traits {
	traits := q.Transport.Traits()
	traits.LocalQueue = ""
	return traits
}

func (adoptedQueues) DescribeQueue(transport.Source) transport.QueueDescription {
	return transport.QueueDescription{Name: "legacy-orders", Delete: []string{"brokerctl delete legacy-orders"}}
}

// startWith starts another instance that also has a subscription.
func (s *site) startWith(change func(*cap.Options), topic string, opts ...subscribe.Option) *cap.Bus {
	s.Helper()
	o := s.bus.Options()
	o.Registry = &subscribe.Registry{}
	o.Subscriptions = append(slices.Clip(o.Subscriptions), subscribe.To(topic, func(context.Context, order) error { return nil }, opts...))
	change(&o)
	bus, err := cap.New(o)
	must(s.T, err)
	must(s.T, bus.Start(s.Context()))
	return bus
}

func TestRemovalOfAGroupNamesItsQueueAndLeavesNothing(t *testing.T) {
	t.Parallel()
	inSite(t, func(s *site) {
		adopt := func(o *cap.Options) { o.Transport = adoptedQueues{o.Transport} }
		worker := s.startWith(adopt, "parcel.sent", subscribe.Group("retired"))
		op, err := worker.Operator()
		must(s.T, err)
		id := operator.SubscriptionID{Group: "retired", Subscriber: "parcel.sent"}
		_, err = op.SetWorkers(s.Context(), id, 3, operator.WorkersOptions{Force: true})
		must(s.T, err)
		must(s.T, worker.Stop(s.Context()))
		must(s.T, s.bus.Publish(s.Context(), cap.NoTx, "parcel.sent", order{}))
		time.Sleep(time.Minute)
		s.get("map", "retired")

		advice := []string{"The queue legacy-orders stays", "keeps filling", "brokerctl delete legacy-orders", "OptionalTopics"}
		page := s.get("confirm?action=remove-subscription&group=retired&subscriber=parcel.sent", append(advice, `id="count">1<`, "--keep-queue")...)
		s.open(http.MethodPost, s.find(page, "apply?action=remove-subscription"), advice...)
		time.Sleep(10 * time.Minute)
		s.get(s.find(s.get("audit"), "change?"), append(advice, "Subscription removed")...)
		s.wantAbsent("map", "retired")
		s.wantAbsent("subscriptions", "retired")

		l, err := op.List(s.Context(), operator.Filter{Box: operator.Received, Group: id.Group}, operator.Page{})
		must(s.T, err)
		s.open(http.MethodPost, "apply?action=retry&box=received&id="+l.Messages[0].ID, "its subscription was removed")
	})
}

func TestLostTopicIsShownAndRemoved(t *testing.T) {
	t.Parallel()
	inSite(t, func(s *site) {
		same := func(*cap.Options) {}
		must(s.T, s.startWith(same, "parcel.sent", subscribe.Name("ship"), subscribe.Group("mail")).Stop(s.Context()))
		worker := s.startWith(same, "parcel.packed", subscribe.Name("ship"), subscribe.Group("mail"))
		time.Sleep(time.Minute)
		page := s.get("subscriptions", "no longer takes parcel.sent")
		page = s.get(s.find(page, "confirm?action=remove-subscription"), "Remove a topic")
		s.open(http.MethodPost, s.find(page, "apply?action=remove-subscription"))
		time.Sleep(time.Minute)
		s.wantAbsent("subscriptions", "parcel.sent")
		must(s.T, worker.Stop(s.Context()))
	})
}
