package sqs

import (
	"context"
	"fmt"
	"maps"
	"slices"
	"strings"
	"time"

	awssqs "github.com/aws/aws-sdk-go-v2/service/sqs"

	"github.com/capbus/gocap/transport/internal/broker"
)

// With Config.Topic, a queue's tags list the patterns of all instances of its group, and receivers
// delete the other messages. A filter policy cannot do that: a change takes up to 15 minutes to
// apply, during which SNS discards the messages of a new topic.
const (
	tagPatterns   = "gocap-topics-"     // and a digest of the value, so that concurrent writers do not collide
	tagSubscribed = "gocap-subscribed-" // likewise; it lists digests of SNS topics
	tagGroup      = "gocap-group"       // in CAP's layout, where two groups can have one name
	maxTags       = 50
	spareTags     = 10 // are not used for tagSubscribed
	maxTagValue   = 256
)

// tag adds what the layout keeps in the queue's tags.
func (t *Transport) tag(ctx context.Context, q *queue, url string, patterns []string, readOptions ...func(*awssqs.Options)) error {
	tags, err := t.tags(ctx, url, readOptions...)
	if err != nil {
		return err
	}
	q.tags = tags
	add := map[string]string{}
	owner := tags[tagGroup]
	known := tagged(tags, tagPatterns)
	switch {
	case t.cfg.Topic != "":
		add = listTags(tagPatterns, patterns, known)
	case !t.cfg.DotNetCAP:
	case owner == "":
		add[tagGroup] = q.group
	case owner != q.group:
		return sharedQueueError(q, owner)
	}
	if len(add) > 0 && len(tags)+len(add) > maxTags {
		return fmt.Errorf("the queue %s would have more than %d tags; stop the group and delete its tags %s*, or split it", q.name, maxTags, tagPatterns)
	}
	if len(add) > 0 {
		if _, err := t.sqs.TagQueue(ctx, &awssqs.TagQueueInput{QueueUrl: &url, Tags: add}); err != nil {
			return classify(err)
		}
	}
	// Running receivers may not know the patterns yet, even if another instance has added them.
	if t.cfg.Topic != "" && len(broker.Union(q.patterns, patterns)) > len(q.patterns) {
		t.settled.Store(new(time.Now().Add(t.cfg.cacheAge())))
		if len(add) > 0 && len(known) > 0 {
			return broker.Unavailable(broker.Sleep(ctx, t.cfg.cacheAge()))
		}
	}
	return nil
}

// recordSubscriptions lets later instances start while SNS throttles listings, and tell a deleted
// subscription or policy from a new one. Changes take time to show in AWS, so it records only what
// has been read back. It waits until that is all, because each call uses up a tag.
func (t *Transport) recordSubscriptions(ctx context.Context, q *queue) error {
	var marks []string
	for topic := range q.due {
		if !q.listed[topic] && !q.wasSubscribed(topic) {
			return nil
		}
		marks = append(marks, subscriptionMark(topic))
	}
	add, url := listTags(tagSubscribed, marks, tagged(q.tags, tagSubscribed)), q.url.Load()
	if !q.permitted || url == nil || len(add) == 0 || len(q.tags)+len(add) > maxTags-spareTags {
		return nil
	}
	_, err := t.sqs.TagQueue(ctx, &awssqs.TagQueueInput{QueueUrl: url, Tags: add}, onceSQS)
	if err == nil {
		maps.Copy(add, q.tags)
		q.tags = add
	}
	return classify(err)
}

func (q *queue) wasSubscribed(topic string) bool {
	return slices.Contains(tagged(q.tags, tagSubscribed), subscriptionMark(topic))
}

func subscriptionMark(topic string) string { return digest(topic)[:8] }

func (t *Transport) tags(ctx context.Context, url string, options ...func(*awssqs.Options)) (map[string]string, error) {
	out, err := t.sqs.ListQueueTags(ctx, &awssqs.ListQueueTagsInput{QueueUrl: &url}, options...)
	if err != nil {
		return nil, classify(err)
	}
	return out.Tags, nil
}

// listTags returns tags that list the patterns that are not known yet.
func listTags(prefix string, patterns, known []string) map[string]string {
	escape := func(pattern string) string {
		return broker.Escape(pattern, "=", func(b byte) bool { return b == '.' || broker.IsWordByte(b) })
	}
	var values []string
	for _, pattern := range broker.Union(patterns, nil) {
		for len(escape(pattern)) > maxTagValue { // a wider pattern loses nothing
			start := strings.TrimSuffix(pattern, ".#")
			pattern = start[:strings.LastIndexByte(start, '.')+1] + "#"
		}
		switch word, last := escape(pattern), len(values)-1; {
		case slices.Contains(known, pattern):
		case last >= 0 && len(values[last])+len(" ")+len(word) <= maxTagValue:
			values[last] += " " + word
		default:
			values = append(values, word)
		}
	}
	tags := map[string]string{}
	for _, value := range values {
		tags[prefix+digest(value)] = value
	}
	return tags
}

// tagged reverses listTags.
func tagged(tags map[string]string, prefix string) (patterns []string) {
	for _, name := range slices.Sorted(maps.Keys(tags)) {
		if strings.HasPrefix(name, prefix) {
			for word := range strings.FieldsSeq(tags[name]) {
				patterns = append(patterns, broker.Unescape(word, "="))
			}
		}
	}
	return patterns
}
