package bustest_test

import (
	"reflect"
	"testing"
	"time"

	"github.com/capbus/gocap/cap"
	"github.com/capbus/gocap/operator"
)

func TestAFlowShowsTheGroupOfAStoppedService(t *testing.T) {
	t.Parallel()
	inShop(t, func(s *shop) {
		s.open()
		must(s.T, s.buses["billing"].Stop(s.Context()))
		flow := s.wantFlow(s.place(order{ID: 1}), "order.placed@orders[billing:none][mail:succeeded]")
		if d := flow.Root.Deliveries; !d[0].Stopped || d[1].Stopped {
			s.Errorf("got %+v and %+v, want only billing stopped", d[0], d[1])
		}
	})
}

func TestTheMapRemembersStoppedServicesForAWhile(t *testing.T) {
	t.Parallel()
	inShop(t, func(s *shop) {
		s.open()
		id := cap.NewID()
		must(s.T, s.buses["orders"].Publish(s.Context(), cap.NoTx, "order.cancelled", order{}, cap.WithID(id), cap.WithDelay(time.Hour)))
		_, err := s.services[0].Cancel(s.Context(), id) // no row is left to name the publisher
		must(s.T, err)
		for _, bus := range s.buses {
			must(s.T, bus.Stop(s.Context()))
		}
		want := operator.Topic{Name: "order.cancelled", Publishers: []operator.Link{{Service: "orders"}}, Subscribers: []operator.Link{{Service: "mail", Group: "mail"}}}
		if topics, _ := s.services.Topics(s.Context()); len(topics) != 3 || !reflect.DeepEqual(topics[0], want) {
			s.Errorf("got %+v", topics)
		}
		time.Sleep(16 * 24 * time.Hour)
		if topics, _ := s.services.Topics(s.Context()); len(topics) != 0 {
			s.Errorf("after 16 days: %+v", topics)
		}
	})
}
