package pulsar

import (
	"context"
	"fmt"
	"net/http"
	"strings"
	"sync/atomic"
	"time"

	"github.com/capbus/gocap/transport/internal/broker"
)

// With Config.Topic, a receiver skips the messages of other topics, but must not skip those that
// only newer instances of its group subscribe to. A sender must know whether any group wants a
// message. So each pattern of each group is recorded as the name of a subscription, on a topic
// that never has messages. Unlike a message or a property, that neither expires nor is overwritten.

// patternSeparator does not occur in an escaped name.
const patternSeparator = ","

func (t *Transport) patternsTopic() string {
	return t.prefix + reservedPrefix + "patterns." + t.cfg.Topic
}

func patternSubscription(group, pattern string) string {
	return escape(group) + patternSeparator + escape(pattern)
}

// patternsOf returns the patterns of the groups whose subscription is selected.
func patternsOf(recorded []string, selected func(subscription string) bool) (patterns []string) {
	for _, name := range recorded {
		if subscription, pattern, ok := strings.Cut(name, patternSeparator); ok && selected(subscription) {
			patterns = append(patterns, broker.Unescape(pattern, escapeMarker))
		}
	}
	return patterns
}

// groupPatterns returns the patterns of all instances of a group. Receivers call it often, so it
// avoids the much larger statistics.
func (t *Transport) groupPatterns(ctx context.Context, group string) ([]string, error) {
	recorded, err := t.patterns.read(ctx, func() (recorded []string, err error) {
		err = t.admin.onTopic(ctx, http.MethodGet, t.patternsTopic(), "subscriptions", &recorded)
		return recorded, err
	})
	own := escape(group)
	return patternsOf(recorded, func(subscription string) bool { return subscription == own }), err
}

// maxSharingWait is how long a receiver waits for other groups' requests before it makes its own.
// A request that hangs or is slow must not use up the deadlines of all receivers.
const maxSharingWait = time.Second

// patternReader lets receivers share their requests, because one answer lists the patterns of all groups.
type patternReader struct {
	begun atomic.Int64  // the number of requests so far
	turn  chan struct{} // held during a request; it guards the fields below

	answered int64 // the number of the last request that succeeded
	recorded []string
}

func newPatternReader() *patternReader {
	return &patternReader{turn: make(chan struct{}, 1)}
}

// read returns the answer to a request that began after the call. An earlier one could lack a
// pattern of a message that the caller has received, which the caller would then skip.
func (r *patternReader) read(ctx context.Context, request func() ([]string, error)) ([]string, error) {
	earlier := r.begun.Load()
	select {
	case r.turn <- struct{}{}:
		defer func() { <-r.turn }()
	case <-time.After(maxSharingWait):
		return request()
	case <-ctx.Done():
		return nil, fmt.Errorf("admin API: wait for another group's request: %w", context.Cause(ctx))
	}
	if r.answered <= earlier {
		number := r.begun.Add(1)
		recorded, err := request()
		if err != nil {
			return nil, err
		}
		r.answered = number
		r.recorded = recorded
	}
	return r.recorded, nil
}
