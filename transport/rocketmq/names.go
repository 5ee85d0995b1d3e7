package rocketmq

import (
	"cmp"
	"crypto/sha256"
	"fmt"
	"slices"
	"strings"

	"github.com/capbus/gocap/internal/remoting"
	"github.com/capbus/gocap/transport"
	"github.com/capbus/gocap/transport/internal/broker"
)

// The names of topics, tags and groups are a stored format.
const (
	maxTopicBytes    = 127
	maxGroupBytes    = 120
	maxOwnTopicBytes = maxTopicBytes - len(patternsSuffix)

	escapeMarker   = "--"
	patternsSuffix = "-patterns"
	retryPrefix    = "%RETRY%"
)

// isName also accepts the percent sign, which ends a namespace, and the vertical bar, as RocketMQ does.
func isName(name string, limit int) bool {
	invalid := func(b byte) bool { return !broker.IsWordByte(b) && b != '%' && b != '|' }
	return name != "" && len(name) <= limit && !slices.ContainsFunc([]byte(name), invalid)
}

// isTag refuses the filter expressions of other clients.
func isTag(tag string) bool {
	return remoting.IsPropertyText(tag) && tag != "*" && tag == strings.TrimSpace(tag) && !strings.Contains(tag, "||")
}

// joinName appends any text to a valid name. Dots become underscores, and a digest ends a name that is too long.
func joinName(name, text string, limit int) string {
	text = broker.Escape(text, escapeMarker, func(b byte) bool { return b == '.' || b != '_' && broker.IsWordByte(b) })
	name += "-" + strings.ReplaceAll(text, ".", "_")
	if len(name) > limit {
		end := "-" + digest(name)
		return name[:limit-len(end)] + end
	}
	return name
}

func digest(text string) string { return fmt.Sprintf("%.8x", sha256.Sum256([]byte(text))) }

func (t *Transport) patternsTopic() string { return t.cfg.Topic + patternsSuffix }

// consumerGroup returns the RocketMQ name of a group, which already contains the version.
func (t *Transport) consumerGroup(group string) string {
	return cmp.Or(t.cfg.Groups[group], joinName(t.cfg.Topic, group, maxGroupBytes))
}

// routeOf returns where the messages of a topic are stored.
func (t *Transport) routeOf(topic string) Route {
	if route, ok := t.cfg.Routes[topic]; ok {
		return route
	}
	return Route{t.topic, broker.Escape(topic, escapeMarker, func(b byte) bool { return b > ' ' && b != '|' })}
}

// routedTopics returns the RocketMQ topics of the routes that match the patterns.
func (t *Transport) routedTopics(patterns ...string) (topics []string) {
	for topic, route := range t.cfg.Routes {
		if broker.MatchAny(patterns, topic) {
			topics = append(topics, route.Topic)
		}
	}
	return broker.Union(topics, nil)
}

// sourceTopics returns the RocketMQ topics that a source needs.
func (t *Transport) sourceTopics(src transport.Source) []string {
	topics := t.routedTopics(src.Topics...)
	if slices.ContainsFunc(src.Topics, func(pattern string) bool { return t.cfg.Routes[pattern] == Route{} }) {
		return broker.Union(topics, []string{t.topic})
	}
	return topics
}

// readTopics adds the retry topic of an existing group, where its old clients may have left failed messages.
func (t *Transport) readTopics(src transport.Source) []string {
	if name := t.cfg.Groups[src.Group]; name != "" {
		return append(t.sourceTopics(src), retryPrefix+name)
	}
	return t.sourceTopics(src)
}

func isRetryTopic(topic string) bool { return strings.HasPrefix(topic, retryPrefix) }
