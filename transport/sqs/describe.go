package sqs

import (
	"fmt"

	"github.com/capbus/gocap/internal/util/shell"
	"github.com/capbus/gocap/transport"
)

// DescribeQueue implements transport.QueueDescriber.
func (t *Transport) DescribeQueue(src transport.Source) transport.QueueDescription {
	name := t.queueName(src.Group)
	aws := shell.Command("aws", "--region", t.cfg.AWS.Region, "--output", "text")
	subscriptions := fmt.Sprintf("Subscriptions[?Endpoint=='%s'].SubscriptionArn", t.arn("sqs", name))
	return transport.QueueDescription{Name: name, Delete: []string{
		fmt.Sprintf("%s sns list-subscriptions --query %q | xargs -n1 %[1]s sns unsubscribe --subscription-arn", aws, subscriptions),
		fmt.Sprintf("%s sqs get-queue-url --queue-name %s | xargs %[1]s sqs delete-queue --queue-url", aws, shell.Quote(name)),
	}}
}
