package bustest

import (
	"cmp"
	"slices"
	"strings"
	"testing"
	"time"

	"github.com/capbus/gocap/cap"
	"github.com/capbus/gocap/subscribe"
	"github.com/capbus/gocap/transport"
)

func TestOnlyADefaultOrderThatEndsAtATopicIsWarnedOf(t *testing.T) {
	t.Parallel()
	const first, second = "order.placed", "stock.low"
	perTopic := func(t *transport.Traits) { t.OrderPerTopic = true }
	foreign := func(s *service) { s.deliver("k", first, second) }
	twoPublishers := func(s *service) {
		s.otherService("shop").send("k", first)
		s.otherService("stock").send("k", second)
	}
	ordered := []subscribe.Option{subscribe.Ordered()}
	for name, c := range map[string]struct {
		remedy, pattern string
		options         []subscribe.Option
		traits          func(*transport.Traits)
		send            func(*service)
	}{
		"siblings":                   {},
		"Ordered beside the default": {options: ordered},
		"an audit":                   {pattern: "order.*"},
		"two publishers":             {send: twoPublishers},
		"per topic":                  {traits: perTopic, remedy: "an order across topics"},
		"per topic, Ordered":         {traits: perTopic, options: ordered},
		"per topic, an audit":        {traits: perTopic, pattern: "order.*"},
		"per topic, two publishers":  {traits: perTopic, send: twoPublishers},
		"a queue for each topic":     {traits: func(t *transport.Traits) { t.QueuePerTopic = true }, remedy: "from one queue"},
		"no ordered groups":          {traits: func(t *transport.Traits) { t.SingleActive = false }, send: foreign},
		"foreign messages":           {send: foreign, remedy: "subscribe.OrderedWith"},
		"foreign messages, Ordered":  {send: foreign, options: ordered},
		"foreign messages, an audit": {send: foreign, pattern: "order.*"},
	} {
		t.Run(name, func(t *testing.T) {
			t.Parallel()
			inService(t, func(s *service) {
				var j journal
				bus := s.start(func(o *cap.Options) {
					if c.traits != nil {
						o.Transport = withTraits{s.queue, c.traits}
					}
				}, subscribe.To(cmp.Or(c.pattern, first), j.handle, c.options...), subscribe.To(second, j.handle))
				if c.send == nil {
					c.send = func(s *service) { s.otherService("shop").send("k", first, second) }
				}
				c.send(s)
				pass(time.Minute)
				warnings := slices.DeleteFunc(bus.Health(s.Context()).Notes, func(note string) bool { return !strings.Contains(note, "can overtake each other") })
				if got := strings.Join(warnings, "\n"); (got == "") != (c.remedy == "") || !strings.Contains(got, c.remedy) {
					s.Errorf("the warning is %q, want the remedy %q", got, c.remedy)
				}
			})
		})
	}
}
