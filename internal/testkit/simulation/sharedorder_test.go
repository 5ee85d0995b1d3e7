package simulation

import (
	"slices"

	"github.com/capbus/gocap/subscribe"
)

// secondTopic is appended to the topic of a shared order's second handler.
const secondTopic = ".second"

// drawSharedOrders turns ordered subscriptions into two handlers with one order. The second gets every third message.
func (sc *scenario) drawSharedOrders(d dice) {
	for _, s := range sc.subscriptions {
		sharesTopic := slices.ContainsFunc(sc.subscriptions, func(other *subscription) bool { return other != s && other.topic == s.topic })
		if !s.ordered || s.inSaga() || sharesTopic || !d.percent(60) {
			continue
		}
		s.name, s.sharesOrder, s.sequential = "order-of-"+s.topic, true, d.percent(50)
		shared := option{"OrderedWith", s.name, subscribe.OrderedWith(s.name)}
		if s.sequential {
			shared = option{"Sequential", s.name, subscribe.Sequential(s.name)}
		}
		s.options = append(slices.DeleteFunc(s.options, func(o option) bool { return o.name == "Name" }), shared)
		for _, m := range sc.messages {
			if m.topic == s.topic && m.number%3 == 0 {
				m.topicSuffix = secondTopic
			}
		}
	}
}

// keyOf returns the key by which a subscription orders a message.
func (s *subscription) keyOf(m *message) string {
	if s.sequential {
		return "all"
	}
	return m.key
}

func (s *subscription) topicSuffixes() []string {
	if s.sharesOrder {
		return []string{"", secondTopic}
	}
	return []string{""}
}

// keptItsPlace reports whether no message of the calls is one of the exceptions of checkOrder.
func (w *world) keptItsPlace(calls []*call) bool {
	return !slices.ContainsFunc(calls, func(c *call) bool {
		return slices.ContainsFunc(c.entries, func(e *entry) bool { return w.isExemptFromOrder(e.delivery) })
	})
}
