package sqs

import (
	"testing"

	awssqs "github.com/aws/aws-sdk-go-v2/service/sqs"
	"github.com/aws/aws-sdk-go-v2/service/sqs/types"

	"github.com/capbus/gocap/integration/internal/harness"
)

// If the simulator refused the whole batch, it would hide the valid message for hours.
func TestSimulatorRefusesOnlyTheExpiredReceiptsOfABatch(t *testing.T) {
	t.Parallel()
	a := fullTier(t)
	harness.Must(t, a.declare("g", "t"))
	harness.Must(t, send(t, a.open(), "t", "m"))
	queue := a.queueURL("g.fifo")
	got, err := a.sqs.ReceiveMessage(t.Context(), &awssqs.ReceiveMessageInput{QueueUrl: queue, VisibilityTimeout: 3600})
	if err != nil || len(got.Messages) != 1 {
		t.Fatalf("receive: %+v, %v", got, err)
	}
	out, err := a.sqs.DeleteMessageBatch(t.Context(), &awssqs.DeleteMessageBatchInput{QueueUrl: queue, Entries: []types.DeleteMessageBatchRequestEntry{
		{Id: new("0"), ReceiptHandle: new("first-old-receipt")},
		{Id: new("1"), ReceiptHandle: new("second-old-receipt")},
		{Id: new("2"), ReceiptHandle: got.Messages[0].ReceiptHandle},
	}})
	if err != nil || len(out.Successful) != 1 || len(out.Failed) != 2 {
		t.Errorf("delete: %+v, %v", out, err)
	}
}
