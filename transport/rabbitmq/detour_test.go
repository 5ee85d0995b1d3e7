package rabbitmq

import (
	"strings"
	"testing"

	amqp091 "github.com/rabbitmq/amqp091-go"
)

func TestTopicAfterADetour(t *testing.T) {
	t.Parallel()
	cfg := Config{Routes: map[string]Route{
		"placed": {Exchange: "shop", Key: "p"}, "paid": {Exchange: "shop", Key: "m"}, "straight": {Key: "q"},
		"a": {Exchange: "typed", Type: "A"}, "b": {Exchange: "typed", Type: "B"},
	}}.withDefaults().forVersion("")
	death := func(queue, reason, exchange, key string) any {
		return amqp091.Table{"queue": queue, "reason": reason, "exchange": exchange, "routing-keys": []any{key}}
	}
	delay := death("delay", "expired", "", "delay")
	for name, c := range map[string]struct {
		takes, exchange, key, kind string
		deaths                     []any
		want                       string
	}{
		"delayed to the queue's own route": {"placed straight", "", "q", "", []any{delay}, "straight"},
		"delayed to the only topic":        {"placed placed", "", "q", "", []any{delay}, "placed"},
		"delayed with a type":              {"a b", "due", "k", "B", []any{delay}, "b"},
		"delayed after its route":          {"placed paid", "due", "k", "", []any{death("delay", "expired", "shop", "m")}, "paid"},
		"retried":                          {"placed paid", "again", "k", "", []any{delay, death("q", "rejected", "shop", "m")}, "paid"},
		"retried without a route":          {"plain paid", "again", "k", "", []any{delay, death("q", "rejected", "e", "plain")}, "plain"},
		"its key has a handler":            {"delay straight", "", "q", "", []any{delay}, "delay"},
		"two topics fit":                   {"placed paid", "", "q", "", []any{delay}, "delay"},
		"another type":                     {"a", "", "q", "C", []any{delay}, "delay"},
		"an unknown exchange":              {"placed", "users", "p", "", []any{delay}, "p"},
		"retried for an unknown route":     {"placed", "", "q", "", []any{delay, death("q", "rejected", "shop", "x")}, "x"},
		"a topic of another instance":      {"placed", "shop", "m", "", []any{death("delay", "expired", "shop", "p")}, "paid"},
		"rejected by another queue":        {"placed", "", "q", "", []any{death("other", "rejected", "", "other")}, "other"},
	} {
		d := amqp091.Delivery{Exchange: c.exchange, RoutingKey: c.key, Type: c.kind, MessageId: "1", Headers: amqp091.Table{headerDeaths: c.deaths}}
		if m := cfg.forGroup("q", strings.Fields(c.takes), d); m.Topic != c.want || m.ID != "1" {
			t.Errorf("%s: topic %q and id %q, want topic %q", name, m.Topic, m.ID, c.want)
		}
	}
}
