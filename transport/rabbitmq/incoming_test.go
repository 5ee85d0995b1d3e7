package rabbitmq

import (
	"testing"

	amqp091 "github.com/rabbitmq/amqp091-go"

	"github.com/capbus/gocap/internal/message/wire"
	"github.com/capbus/gocap/transport"
)

// TestHeadersOfAnotherMessage: who sends on what he got, or makes new messages of it,
// leaves its name and id in the headers. Read as that, they would be dropped as known.
func TestHeadersOfAnotherMessage(t *testing.T) {
	t.Parallel()
	plain := Config{}.withDefaults().forVersion("")
	prefixed := plain
	prefixed.AMQP.Publish.GenerateRoutingKey = func(topic string) string { return "shop." + topic }
	died := amqp091.Table{"queue": "q", "reason": "rejected", "count": int64(1), "routing-keys": []any{"audited"}}
	for name, c := range map[string]struct {
		cfg        Config
		takes      []string
		d          amqp091.Delivery
		topic, id  string
		withDeaths bool
	}{
		"as it was sent":             {plain, []string{"placed", "audited"}, amqp091.Delivery{Exchange: "e", RoutingKey: "placed", MessageId: "1"}, "placed", "1", false},
		"sent on":                    {plain, []string{"placed", "audited"}, amqp091.Delivery{Exchange: "e", RoutingKey: "audited", MessageId: "1"}, "audited", "1", false},
		"sent on, to a pattern":      {plain, []string{"placed", "#"}, amqp091.Delivery{Exchange: "e", RoutingKey: "audited", MessageId: "1"}, "audited", "1", false},
		"a new one":                  {plain, []string{"placed", "audited"}, amqp091.Delivery{Exchange: "e", RoutingKey: "audited", MessageId: "2"}, "audited", "2", false},
		"a new one, the first not":   {plain, []string{"audited"}, amqp091.Delivery{Exchange: "e", RoutingKey: "audited", MessageId: "2"}, "audited", "2", false},
		"without an id of its own":   {plain, []string{"placed", "audited"}, amqp091.Delivery{Exchange: "e", RoutingKey: "audited"}, "audited", "1", false},
		"tried again by the broker":  {plain, []string{"placed", "audited"}, amqp091.Delivery{RoutingKey: "q", MessageId: "2"}, "audited", "2", true},
		"moved to the queue by hand": {plain, []string{"placed", "#"}, amqp091.Delivery{RoutingKey: "q", MessageId: "1"}, "placed", "1", false},
		"keys of another form":       {prefixed, []string{"placed", "#"}, amqp091.Delivery{Exchange: "e", RoutingKey: "shop.placed", MessageId: "1"}, "placed", "1", false},
		"not for this group":         {plain, []string{"placed"}, amqp091.Delivery{Exchange: "e", RoutingKey: "other", MessageId: "1"}, "placed", "1", false},
	} {
		c.d.Headers = amqp091.Table{transport.HeaderID: "1", transport.HeaderTopic: "placed"}
		if c.withDeaths {
			c.d.Headers["x-death"] = []any{died}
		}
		m := c.cfg.forGroup("q", c.takes, c.d)
		if m.Topic != c.topic || m.ID != c.id || m.Headers[transport.HeaderTopic] != c.topic || m.Headers[transport.HeaderID] != c.id {
			t.Errorf("%s: topic %q, id %q, headers %v; want %q, %q", name, m.Topic, m.ID, m.Headers, c.topic, c.id)
		}
	}
}

// A handler that passes its headers on could not publish one with NUL.
func TestBinaryPropertyIsShownAsHex(t *testing.T) {
	t.Parallel()
	h := map[string]string{}
	showProperties(h, &amqp091.Delivery{CorrelationId: "\x00\x07"})
	if got := h[HeaderCorrelationID]; got != "hex:0007" {
		t.Errorf("got %q", got)
	}
}

func TestRouteThatContradictsTheHeadersIsMarked(t *testing.T) {
	t.Parallel()
	plain := Config{}.withDefaults().forVersion("")
	prefixed := plain
	prefixed.AMQP.Publish.GenerateRoutingKey = func(topic string) string { return "shop." + topic }
	for _, c := range []struct {
		cfg                 Config
		exchange, key, want string
	}{
		{plain, "e", "placed", ""},
		{prefixed, "e", "shop.placed", ""},
		{plain, "", "q", ""},
		{plain, "e", "item", "item"},
		{plain, "e", "unsubscribed", "unsubscribed"},
		{plain, "fanout", "", "fanout"},
	} {
		topics := []string{"placed", "item"}
		d := amqp091.Delivery{Exchange: c.exchange, RoutingKey: c.key, Headers: amqp091.Table{
			transport.HeaderID: "1", transport.HeaderTopic: "placed", transport.HeaderSentTime: "now",
		}}
		m := c.cfg.forGroup("q", topics, d)
		copied := c.cfg.forGroup("q", topics, amqp091.Delivery{RoutingKey: "q", Headers: identityOf(m).headers(d)})
		if wire.ArrivedOn(m.Headers) != c.want || wire.ArrivedOn(copied.Headers) != c.want {
			t.Errorf("exchange %q, key %q: headers %v, and %v in a copy; want the arrival on %q", c.exchange, c.key, m.Headers, copied.Headers, c.want)
		}
	}
}

func TestOnlyAnotherProgramForwardsToTheQueue(t *testing.T) {
	t.Parallel()
	cfg := New(Config{Routes: map[string]Route{"own": {Key: "q"}}}).cfg
	died := func(exchange, key string) amqp091.Table {
		return amqp091.Table{headerDeaths: []any{amqp091.Table{"queue": "q", "exchange": exchange, "routing-keys": []any{key}}}}
	}
	for name, c := range map[string]struct {
		topic string
		d     amqp091.Delivery
		want  bool
	}{
		"forwarded":             {"t", amqp091.Delivery{RoutingKey: "q"}, true},
		"forwarded and retried": {"t", amqp091.Delivery{RoutingKey: "q", Headers: died("", "q")}, true},
		"published":             {"t", amqp091.Delivery{Exchange: "x", RoutingKey: "t"}, false},
		"published and retried": {"t", amqp091.Delivery{RoutingKey: "q", Headers: died("x", "t")}, false},
		"on its own route":      {"own", amqp091.Delivery{RoutingKey: "q"}, false},
		"copied for a retry":    {"t", amqp091.Delivery{RoutingKey: "q", Headers: amqp091.Table{headerRetryState: "1 0 q"}}, false},
		"back from parking":     {"t", amqp091.Delivery{RoutingKey: "q", Headers: unparked(amqp091.Delivery{}).Headers}, false},
	} {
		if got := cfg.isForwardedToQueue("q", &transport.Message{Topic: c.topic}, &c.d); got != c.want {
			t.Errorf("%s: %v, want %v", name, got, c.want)
		}
	}
}
