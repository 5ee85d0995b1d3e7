package pulsar

import (
	"context"
	"net/http"
	"strings"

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
	var recorded []string
	err := t.admin.onTopic(ctx, http.MethodGet, t.patternsTopic(), "subscriptions", &recorded)
	own := escape(group)
	return patternsOf(recorded, func(subscription string) bool { return subscription == own }), err
}
