package rocketmq

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"log/slog"
	"slices"
	"time"

	"github.com/capbus/gocap/transport"
	"github.com/capbus/gocap/transport/internal/broker"
)

// maxUnrouted limits the skipped tags that are reported for a group.
const maxUnrouted = 20

var errNewInterest = errors.New("another instance has added a subscription")

// filter gives records their topics, and marks those that no instance of the group wants.
func (m *member) filter(ctx context.Context, records []*record) error {
	var unwanted []*record
	var newest time.Time
	for _, r := range records {
		r.topic = m.topicOf(r)
		if !m.matches(m.src.Topics, r) {
			unwanted = append(unwanted, r)
			if r.existed.After(newest) {
				newest = r.existed
			}
		}
	}
	if len(unwanted) == 0 {
		return nil
	}
	// During a rollout, another instance may just have subscribed to them.
	known, err := m.group.patterns.knownFor(ctx, newest)
	if err != nil {
		return err
	}
	others := known.current()
	for _, r := range unwanted {
		// The queue's next owner would deliver what was skipped since the last commit, after later
		// messages of the same keys. So the session commits, and reads again from there.
		if before := r.reader.skippedBy; before != nil && before.size() < known.size() {
			r.reader.outdated = true
			r.reader.stop(errNewInterest)
		}
		arrival := r.route()
		topic := others.topicOf(arrival)
		if topic == "" && m.byRoute[arrival] == "" {
			topic = others.topicOf(Route{Topic: arrival.Topic})
		}
		if topic != "" {
			r.topic = topic
			continue
		}
		r.unwanted = !m.matches(others.Patterns, r)
		if r.unwanted {
			r.reader.skippedBy = &known
		}
		if r.unwanted && m.routedTopic(arrival) == "" && slices.Contains(m.routed, arrival.Topic) {
			m.noteUnrouted(arrival)
		}
	}
	return nil
}

func (m *member) routedTopic(arrival Route) string {
	return cmp.Or(m.byRoute[arrival], m.byRoute[Route{Topic: arrival.Topic}])
}

// topicOf reverses Transport.routeOf.
func (m *member) topicOf(r *record) string {
	arrival := r.route()
	switch topic := m.routedTopic(arrival); {
	case topic != "":
		return topic
	case arrival.Topic != m.topic:
		return arrival.Topic + ":" + arrival.Tag
	case arrival.Tag != "":
		return broker.Unescape(arrival.Tag, escapeMarker)
	}
	return cmp.Or(r.Properties.Get(transport.HeaderTopic), arrival.Topic)
}

// topicOf returns the topic of the newest route with exactly that RocketMQ topic and tag, or "".
func (i interest) topicOf(arrival Route) string {
	for _, route := range slices.Backward(i.Routes) {
		if route.Topic == arrival.Topic && route.Tag == arrival.Tag {
			return route.Name
		}
	}
	return ""
}

// matches also tries the topic that the bus would give to the message.
func (m *member) matches(patterns []string, r *record) bool {
	if matched := broker.MatchAny(patterns, r.topic); matched || m.src.TopicOf == nil {
		return matched
	}
	message, _ := r.decode(m.cfg.MaxMessageBytes) // an unreadable one has no topic, so it is kept
	topic := m.src.TopicOf(message)
	return topic == "" || broker.MatchAny(patterns, topic)
}

// noteUnrouted lets Audit list a skipped tag, because a route may have misspelled it.
func (m *member) noteUnrouted(arrival Route) {
	m.group.mu.Lock()
	defer m.group.mu.Unlock()
	if len(m.group.unrouted) < maxUnrouted && !slices.Contains(m.group.unrouted, arrival) {
		m.group.unrouted = append(m.group.unrouted, arrival)
	}
}

// decode returns the message to deliver, and reports an unreadable body.
func (m *member) decode(r *record) *transport.Message {
	if r.unwanted {
		return &transport.Message{}
	}
	message, err := r.decode(m.cfg.MaxMessageBytes)
	if err != nil {
		text := fmt.Sprintf("message %s at offset %d of RocketMQ queue %s is kept as failed, without a topic: %v", message.ID, r.Offset, r.reader.queue, err)
		m.cfg.Logger.Error("a RocketMQ message cannot be read", slog.String("group", m.src.Group), slog.String("detail", text))
		m.group.mu.Lock()
		defer m.group.mu.Unlock()
		m.group.unreadable = notice{text, time.Now()}
	}
	return message
}
