package attempt

import (
	"context"
	"errors"
	"slices"

	"github.com/capbus/gocap/transport"
)

// SharedOrder returns the subscription that handlers of one order form. Their topics must not overlap,
// and they must agree in all that HandlerOf does not cover.
func SharedOrder(name string, sequential bool, handlers []Route) Route {
	r := handlers[0]
	r.Name = name
	r.Topic = ""
	r.Sequential = sequential
	r.Handlers = handlers
	r.BeginsTx = slices.ContainsFunc(handlers, func(m Route) bool { return m.BeginsTx })
	r.Handle = func(ctx context.Context, m *transport.Message) error {
		if handler := r.findHandler(m.Topic); handler != nil {
			return handler.Handle(ctx, m)
		}
		return Reject(errTopicChanged)
	}
	return r
}

var errTopicChanged = errors.New("a hook has changed the message's topic to one without a handler")

// SharesOrder reports whether the route was made by SharedOrder.
func (r *Route) SharesOrder() bool { return len(r.Handlers) > 0 }

// Topics returns the patterns of the route's handlers.
func (r *Route) Topics() []string {
	if !r.SharesOrder() {
		return []string{r.Topic}
	}
	topics := make([]string, len(r.Handlers))
	for i := range r.Handlers {
		topics[i] = r.Handlers[i].Topic
	}
	return topics
}

// Matches reports whether the route has a handler for a topic.
func (r *Route) Matches(topic string) bool {
	if r.SharesOrder() {
		return r.findHandler(topic) != nil
	}
	return topic == r.Topic || transport.Match(r.Topic, topic)
}

// HandlerOf returns the route whose Name, Policy, BeginsTx, LatestOnly and Replies are those of a topic's handler.
func (r *Route) HandlerOf(topic string) *Route {
	if handler := r.findHandler(topic); handler != nil {
		return handler
	}
	return r
}

func (r *Route) findHandler(topic string) *Route {
	for i := range r.Handlers {
		if r.Handlers[i].Matches(topic) {
			return &r.Handlers[i]
		}
	}
	return nil
}

func (m *message) handler() *Route { return m.attempt.rt.HandlerOf(m.task.Topic) }
