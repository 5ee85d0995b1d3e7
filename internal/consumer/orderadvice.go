package consumer

import (
	"log/slog"
	"sync"

	"github.com/capbus/gocap/internal/message/ids"
	"github.com/capbus/gocap/storage"
)

const (
	// keylessAfter is how many messages without a key an ordered subscription gets before the warning.
	keylessAfter = 10
	// watchedKeys bounds the keys whose last topic is remembered.
	watchedKeys = 4096
)

// orderAdvice finds ordered subscriptions that do not give the order which their author probably expects.
type orderAdvice struct {
	mu        sync.Mutex
	keyless   map[*route]int // negative once it has had a key
	lastTopic map[string]string
	warned    bool // of a key in separate subscriptions
}

// adviseOnOrder is called with the key of a delivery, and its rows for this instance's subscriptions.
func (g *group) adviseOnOrder(key string, recs []*storage.Record) {
	if !g.source.Ordered || g.c.cfg.Advice == nil {
		return
	}
	a := &g.orderAdvice
	a.mu.Lock()
	defer a.mu.Unlock()
	if a.keyless == nil {
		a.keyless, a.lastTopic = map[*route]int{}, map[string]string{}
	}
	for _, rec := range recs {
		switch rt := g.c.routeOf(rec); {
		case !rt.Ordered || len(rt.Extensions) > 0:
		case key != "":
			a.keyless[rt] = -1
			a.compareTopics(g, ids.Short(key), rec.Topic)
		case !rt.Sequential && a.keyless[rt] >= 0:
			a.keyless[rt]++
			if a.keyless[rt] == keylessAfter {
				g.c.cfg.Advice.Warn("an ordered subscription has received only messages without a key, which have no order; "+
					"publish with cap.WithKey, derive a key in Options.MapForeign, or use subscribe.Sequential",
					slog.String("group", g.name), slog.String("subscriber", rt.Name))
			}
		}
	}
}

// compareTopics warns if a key's message and its previous one each have an ordered subscription that lacks the other.
func (a *orderAdvice) compareTopics(g *group, key, topic string) {
	if a.warned || len(g.routes) == 1 {
		return
	}
	previous, known := a.lastTopic[key]
	if !known && len(a.lastTopic) >= watchedKeys {
		for other := range a.lastTopic { // a random one, so that some keys are remembered for long
			delete(a.lastTopic, other)
			break
		}
	}
	a.lastTopic[key] = topic
	if !known || previous == topic {
		return
	}
	for _, first := range g.routes {
		if !first.ordersWithout(previous, topic) {
			continue
		}
		for _, second := range g.routes {
			chosen := first.SharesOrder() && second.SharesOrder() // the program has given the orders different names
			if chosen || !second.ordersWithout(topic, previous) {
				continue
			}
			a.warned = true
			g.c.cfg.Advice.Warn("messages with the same key reach separate ordered subscriptions, and can overtake each other; "+
				"give their handlers subscribe.OrderedWith and the same name, or different names if different services publish the topics",
				slog.String("group", g.name), slog.String("subscriber", first.Name), slog.String("other_subscriber", second.Name))
			return
		}
	}
}

// ordersWithout reports whether the subscription is ordered, and takes one topic but not another.
func (rt *route) ordersWithout(takes, lacks string) bool {
	return rt.Ordered && rt.Matches(takes) && !rt.Matches(lacks)
}
