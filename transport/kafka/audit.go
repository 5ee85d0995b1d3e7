package kafka

import (
	"cmp"
	"context"
	"fmt"
	"slices"
	"strconv"
	"strings"

	"github.com/twmb/franz-go/pkg/kmsg"

	"github.com/capbus/gocap/transport"
)

// findings holds the topics to which each sentence applies.
type findings map[string][]string

func (f findings) add(text, topic string) { f[text] = append(f[text], topic) }

func (f findings) sentence(text string) string {
	which := slices.Min(f[text])
	if more := len(f[text]) - 1; more > 0 {
		which += fmt.Sprintf(" and %d more", more)
	}
	return fmt.Sprintf("%s (topic %s)", text, which)
}

func (f findings) sentences() (all []string) {
	for text := range f {
		all = append(all, f.sentence(text))
	}
	slices.Sort(all)
	return all
}

// Audit implements transport.Auditor, for the topics that this transport has used. Its losses
// include the subscribed topics that cannot be read.
func (t *Transport) Audit(ctx context.Context) transport.Findings {
	found := t.auditor.Audit(ctx, t.inspect)
	for _, w := range t.watches.Range {
		excluded, stalled := w.(*groupWatch).unreadTopics()
		found.Risks = append(found.Risks, excluded...)
		found.Losses = append(found.Losses, stalled...)
	}
	for risk := range t.warnings.Range {
		found.Risks = append(found.Risks, risk.(string))
	}
	if t.link.throttled() {
		found.Risks = append(found.Risks, quotaExceeded)
	}
	slices.Sort(found.Risks)
	slices.Sort(found.Losses)
	return found
}

func (t *Transport) inspect(ctx context.Context) (_ []string, err error) {
	for _, w := range t.watches.Range {
		err = cmp.Or(err, w.(*groupWatch).checkIfDue(ctx))
	}
	var names []string
	for name := range t.topics.Range {
		if name != t.patternsTopic() {
			names = append(names, name.(string))
		}
	}
	if len(names) == 0 {
		return nil, err
	}
	slices.Sort(names)
	topics, describeErr := t.describe(ctx, names)
	settings, settingsErr := t.settings(ctx, kmsg.ConfigResourceTypeTopic, names, []string{
		minInSync, uncleanElection, "cleanup.policy", "retention.ms", "retention.bytes", "max.message.bytes",
	})
	risks := findings{}
	for _, topic := range topics {
		if isUnknownTopic(topic.err) {
			t.forgetTopic(topic.name)
		}
		if topic.err != nil || len(topic.partitions) == 0 {
			continue
		}
		replicas := len(topic.partitions[0].Replicas)
		for _, p := range topic.partitions {
			replicas = min(replicas, len(p.Replicas))
		}
		t.noteKeyPartitions(topic, risks)
		if replicas == 1 {
			risks.add("with replication factor 1, "+oneCopy, topic.name)
		}
		for name, value := range settings[topic.name] {
			for _, effect := range t.risks(name, value, replicas) {
				risks.add(fmt.Sprintf("with %s=%s, %s", name, value, effect), topic.name)
			}
		}
	}
	for text := range risks {
		lossy := strings.HasSuffix(text, oneCopy) || strings.HasSuffix(text, lossyFailover)
		t.auditor.Setting(risks.sentence(text), transport.Setting{Name: text, Accepted: lossy && t.cfg.AllowLoss})
	}
	return risks.sentences(), cmp.Or(err, describeErr, settingsErr)
}

// The effects that Config.AllowLoss accepts.
const (
	oneCopy       = "the failure of one Kafka broker can lose confirmed messages"
	lossyFailover = "a Kafka failover can lose confirmed messages"
)

// risks describes how a topic setting can lose, repeat or refuse messages.
func (t *Transport) risks(name, value string, replicas int) (effects []string) {
	number, _ := strconv.ParseInt(value, 10, 64)
	add := func(applies bool, effect string) {
		if applies {
			effects = append(effects, effect)
		}
	}
	switch name {
	case minInSync:
		add(number == 1, oneCopy)
		add(number > int64(replicas), fmt.Sprintf("which exceeds the replication factor %d, Kafka confirms fewer copies or refuses all messages", replicas))
	case uncleanElection:
		add(value == "true", lossyFailover)
	case "cleanup.policy":
		add(strings.Contains(value, "compact"), "Kafka keeps only the latest message of each key, and refuses messages without one")
	case "retention.ms", "retention.bytes":
		add(number >= 0, "Kafka deletes old messages even if they are unread")
	case "max.message.bytes":
		add(number < int64(t.cfg.MaxMessageBytes), "Kafka refuses some messages that Config.MaxMessageBytes allows")
	}
	return effects
}
