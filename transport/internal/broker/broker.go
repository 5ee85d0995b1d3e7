// Package broker holds what the Kafka, NATS, Redis and SQS transports share.
package broker

import (
	"context"
	"crypto/rand"
	"errors"
	"fmt"
	"maps"
	"slices"
	"sync"
	"time"

	"github.com/capbus/gocap/internal/message/wire"
	"github.com/capbus/gocap/transport"
)

const (
	// Timeout bounds one exchange with a broker.
	Timeout = 10 * time.Second
	// DefaultVersion is the bus version that adds nothing to names.
	DefaultVersion = "v1"
)

// ErrClosed is returned by a transport after Close.
var ErrClosed = errors.New("the transport is closed")

// Unavailable marks an error as transport.ErrUnavailable. It returns nil for nil.
func Unavailable(err error) error {
	if err == nil || errors.Is(err, transport.ErrUnavailable) {
		return err
	}
	return fmt.Errorf("%w: %w", transport.ErrUnavailable, err)
}

// Busy marks an error as transport.ErrBusy.
func Busy(err error) error { return fmt.Errorf("%w: %w", transport.ErrBusy, err) }

// Throttled marks an error as the result of a rate limit.
func Throttled(err error) error { return Busy(fmt.Errorf("%w: %w", transport.ErrThrottled, err)) }

// Rejected marks an error as transport.ErrRejected.
func Rejected(err error) error { return fmt.Errorf("%w: %w", transport.ErrRejected, err) }

// Permanent marks an error as a rejection that no retry can change.
func Permanent(err error) error { return Rejected(fmt.Errorf("%w: %w", transport.ErrPermanent, err)) }

// AllUnavailable is the result of a Send of n messages that did not reach the broker.
func AllUnavailable(n int, err error) []error { return slices.Repeat([]error{Unavailable(err)}, n) }

// CheckSize returns an error if an encoded message exceeds Config.MaxMessageBytes.
func CheckSize(size, limit int) error {
	if size > limit {
		return fmt.Errorf("message has %d bytes with its headers; at most %d are allowed (Config.MaxMessageBytes)", size, limit)
	}
	return nil
}

// HeaderBytes returns the size of the headers if each needs overhead additional bytes.
func HeaderBytes(headers map[string]string, overhead int) int {
	return wire.Size(headers) + overhead*len(headers)
}

// MessageBytes returns how much of WindowBytes a received message takes.
func MessageBytes(m *transport.Message) int { return len(m.Body) + wire.Size(m.Headers) }

// CheckSource returns an error for a source that none of these transports can serve.
func CheckSource(src transport.Source) error {
	if src.Group == "" || len(src.Topics) == 0 {
		return errors.New("a source needs a group and at least one topic")
	}
	if src.Retry != nil {
		return errors.New("broker retry is not supported")
	}
	for _, pattern := range src.Topics {
		if err := transport.CheckPattern(pattern); err != nil {
			return err
		}
	}
	return nil
}

// CheckDuration returns an error if a setting is below its minimum.
func CheckDuration(name string, value, minimum time.Duration) error {
	if value < minimum {
		return fmt.Errorf("invalid Config.%s: %s is below the minimum of %s", name, value, minimum)
	}
	return nil
}

// Headers returns the headers to send, which include the id and topic. The caller must not
// modify them.
func Headers(m *transport.Message) map[string]string {
	if m.Headers[transport.HeaderID] == m.ID && m.Headers[transport.HeaderTopic] == m.Topic {
		return m.Headers
	}
	headers := make(map[string]string, len(m.Headers)+2)
	maps.Copy(headers, m.Headers)
	headers[transport.HeaderID] = m.ID
	headers[transport.HeaderTopic] = m.Topic
	return headers
}

// HeadersForCAP returns the headers to send to .NET CAP, with the prefix in the topic. CAP finds a subscription by that
// header, and has no prefix but TopicNamePrefix, which is part of it.
func HeadersForCAP(m *transport.Message, prefix string) map[string]string {
	prefixed := *m
	prefixed.Topic = prefix + m.Topic
	return Headers(&prefixed)
}

// RenameTopic replaces the broker's own name for a topic in the topic header, where .NET CAP puts it.
// Incoming would take that for another topic.
func RenameTopic(headers map[string]string, name, topic string) {
	if headers[transport.HeaderTopic] == name {
		headers[transport.HeaderTopic] = topic
	}
}

// Incoming builds a received message. One without an id is identified by its position at
// the broker, so that the inbox recognizes its redelivery.
func Incoming(topic string, headers map[string]string, body []byte, position func() string) *transport.Message {
	if headers[transport.HeaderID] == "" {
		headers[transport.HeaderID] = position()
	}
	if headers[transport.HeaderTopic] != topic {
		wire.MarkArrival(headers, topic)
	}
	headers[transport.HeaderTopic] = topic
	return &transport.Message{ID: headers[transport.HeaderID], Topic: topic, Headers: headers, Body: body}
}

// MatchAny reports whether a topic matches one of the patterns.
func MatchAny(patterns []string, topic string) bool {
	return slices.ContainsFunc(patterns, func(pattern string) bool { return transport.Match(pattern, topic) })
}

// Union returns the sorted, distinct elements of two lists.
func Union(a, b []string) []string {
	all := slices.Concat(a, b)
	slices.Sort(all)
	return slices.Compact(all)
}

// Sleep waits for a duration, or returns the error of ctx.
func Sleep(ctx context.Context, d time.Duration) error {
	select {
	case <-ctx.Done():
		return ctx.Err()
	case <-time.After(d):
		return nil
	}
}

// Within calls f with Timeout as its deadline.
func Within(ctx context.Context, f func(context.Context) error) error {
	ctx, cancel := context.WithTimeout(ctx, Timeout)
	defer cancel()
	return f(ctx)
}

// ReceiverIDs hands out ids that are unique among running receivers. The id of an ended
// receiver is reused, so that after an outage its successor need not wait for its lease.
type ReceiverIDs struct{ free sync.Map }

// Take returns an id for a receiver of a group, and a function to call when it has ended.
func (r *ReceiverIDs) Take(group string) (id string, release func()) {
	id = rand.Text()
	if previous, ok := r.free.LoadAndDelete(group); ok {
		id = previous.(string)
	}
	return id, func() { r.free.Store(group, id) }
}

// KeepsKeys calls Source.KeepsKeys, if that is set.
func KeepsKeys(src transport.Source) {
	if src.KeepsKeys != nil {
		src.KeepsKeys()
	}
}
