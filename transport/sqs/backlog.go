package sqs

import (
	"context"
	"fmt"
	"strconv"

	"github.com/aws/aws-sdk-go-v2/service/sqs/types"

	"github.com/capbus/gocap/transport"
)

// Backlog implements transport.BacklogCounter with the queue's visible and invisible messages, in
// one request. SQS updates these numbers with a delay of up to a minute.
func (t *Transport) Backlog(ctx context.Context, src transport.Source) (total int, _ error) {
	q, err := t.queueOf(src)
	if err != nil {
		return 0, err
	}
	_, attributes, err := t.findQueue(ctx, q)
	if err != nil {
		return 0, classify(err)
	}
	for _, name := range []types.QueueAttributeName{
		types.QueueAttributeNameApproximateNumberOfMessages, types.QueueAttributeNameApproximateNumberOfMessagesNotVisible,
	} {
		n, err := strconv.Atoi(attributes[string(name)])
		if err != nil {
			return 0, fmt.Errorf("sqs: attribute %s of queue %s: %w", name, q.name, err)
		}
		total += n
	}
	return total, nil
}
