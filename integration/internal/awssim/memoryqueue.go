package awssim

import (
	"fmt"
	"slices"
	"time"
)

// memoryQueue is a FIFO queue of a Memory.
type memoryQueue struct {
	attributes, tags map[string]string
	messages         []*message
}

type message struct {
	ID                  string `json:"MessageId"`
	Body, ReceiptHandle string
	Attributes          map[string]string
	MessageAttributes   map[string]map[string]string

	group, attempt string
	hidden         time.Time
}

// newMessage returns the entry of a PublishBatch with a prefix.
func newMessage(r *Request, prefix, id string) *message {
	m := &message{ID: id, Body: r.Form.Get(prefix + "Message"), group: r.Form.Get(prefix + "MessageGroupId"), MessageAttributes: map[string]map[string]string{}}
	for n := 1; ; n++ {
		a := fmt.Sprintf("%sMessageAttributes.entry.%d.", prefix, n)
		if !r.Form.Has(a + "Name") {
			return m
		}
		m.MessageAttributes[r.Form.Get(a+"Name")] = map[string]string{"DataType": "String", "StringValue": r.Form.Get(a + "Value.StringValue")}
	}
}

func (q *memoryQueue) receive(r *Request, receipt string) (got []*message) {
	now := time.Now()
	attempt := r.SQS.ReceiveRequestAttemptID
	blocked := map[string]bool{}
	for _, m := range q.messages {
		if now.Before(m.hidden) {
			blocked[m.group] = true
			if attempt != "" && m.attempt == attempt {
				got = append(got, m)
			}
		}
	}
	if len(got) == 0 {
		for _, m := range q.messages {
			if !blocked[m.group] && len(got) < r.SQS.MaxNumberOfMessages {
				m.ReceiptHandle = m.ID + "-" + receipt
				m.attempt = attempt
				got = append(got, m)
			}
		}
	}
	for _, m := range got {
		m.hidden = now.Add(time.Duration(r.SQS.VisibilityTimeout) * time.Second)
		m.Attributes = nil
		if slices.Contains(r.SQS.MessageSystemAttributeNames, "MessageGroupId") {
			m.Attributes = map[string]string{"MessageGroupId": m.group}
		}
	}
	return got
}

// change deletes messages or sets their visibility.
func (q *memoryQueue) change(r *Request) {
	for _, e := range r.SQS.Entries {
		switch i := slices.IndexFunc(q.messages, func(m *message) bool { return m.ReceiptHandle == e.ReceiptHandle }); {
		case i < 0:
		case r.Action == "sqs:DeleteMessageBatch":
			q.messages = slices.Delete(q.messages, i, i+1)
		default:
			q.messages[i].hidden = time.Now().Add(time.Duration(e.VisibilityTimeout) * time.Second)
			q.messages[i].attempt = ""
		}
	}
}
