package sqs

import (
	"context"
	"encoding/json"
	"fmt"
	"slices"

	awssqs "github.com/aws/aws-sdk-go-v2/service/sqs"
)

// The quotas of a queue's policy.
const (
	maxPolicyBytes      = 8192
	maxPolicyStatements = 20
)

// statement is a part of a queue's policy. Its Sid identifies it.
type statement map[string]any

// statement lets the account's topics with the prefix send to a queue. It does not depend on the
// group's topics, so the policy does not grow, and instances that start together write the same.
func (t *Transport) statement(q *queue) statement {
	topics := t.arn("sns", t.cfg.Prefix+"*")
	return statement{
		"Sid": "gocap" + digest(topics), "Effect": "Allow", "Action": "sqs:SendMessage", "Resource": q.arn,
		"Principal": map[string]string{"Service": "sns.amazonaws.com"},
		"Condition": map[string]any{"ArnLike": map[string]string{"aws:SourceArn": topics}},
	}
}

// permit adds the statement to the queue's policy, if that lacks it.
func (t *Transport) permit(ctx context.Context, q *queue, url, policy string) error {
	extended, err := withStatement(policy, t.statement(q))
	if extended != policy && (q.permitted || q.created == "" && len(tagged(q.tags, tagSubscribed)) > 0) {
		t.auditor.Lost(ctx, "the statement that admits SNS was removed from the policy of the queue %s; requeue the messages that were sent since then", q.name)
	}
	if err != nil {
		return fmt.Errorf("extend the policy of the queue %s: %w; admit SNS yourself and set Config.Existing", q.name, err)
	}
	if extended != policy {
		if _, err := t.sqs.SetQueueAttributes(ctx, &awssqs.SetQueueAttributesInput{QueueUrl: &url, Attributes: map[string]string{"Policy": extended}}); err != nil {
			return classify(err)
		}
	}
	q.permitted = extended == policy // a change takes time to show
	return nil
}

// withStatement returns a policy that has the statement and all that the given one has.
func withStatement(policy string, add statement) (string, error) {
	document := map[string]json.RawMessage{}
	if policy == "" {
		document["Version"] = json.RawMessage(`"2012-10-17"`)
	} else if err := json.Unmarshal([]byte(policy), &document); err != nil || document == nil {
		return "", fmt.Errorf("its %d bytes are not a JSON object", len(policy))
	}
	var statements []json.RawMessage
	if given, ok := document["Statement"]; ok && json.Unmarshal(given, &statements) != nil {
		statements = []json.RawMessage{given} // a single one needs no list
	}
	if slices.ContainsFunc(statements, func(raw json.RawMessage) bool {
		var s statement
		return json.Unmarshal(raw, &s) == nil && s["Sid"] == add["Sid"]
	}) {
		return policy, nil
	}
	// These values are strings or have been parsed, so encoding cannot fail.
	added, _ := json.Marshal(add)
	document["Statement"], _ = json.Marshal(append(statements, added))
	extended, _ := json.Marshal(document)
	if len(extended) > maxPolicyBytes || len(statements) >= maxPolicyStatements {
		return "", fmt.Errorf("it would exceed %d bytes or %d statements", maxPolicyBytes, maxPolicyStatements)
	}
	return string(extended), nil
}
