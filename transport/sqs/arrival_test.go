package sqs

import (
	"fmt"
	"testing"

	"github.com/aws/aws-sdk-go-v2/service/sqs/types"

	"github.com/capbus/gocap/internal/message/wire"
	"github.com/capbus/gocap/transport"
)

func TestSNSTopicThatContradictsTheHeadersIsMarked(t *testing.T) {
	t.Parallel()
	r := &reader{Transport: &Transport{}, src: transport.Source{Topics: []string{"order.placed", "item.ordered"}}}
	for arrival, want := range map[string]string{"order.placed": "", "item.ordered": "item.ordered"} {
		body := fmt.Sprintf(`{"Type": "Notification", "TopicArn": "arn:aws:sns:r:1:%s", "Message": "1", "MessageAttributes": {
			"cap-msg-id": {"Value": "1"}, "cap-msg-name": {"Value": "order.placed"}, "cap-senttime": {"Value": "now"}}}`, r.topicName(arrival))
		if m := r.incoming(types.Message{Body: &body}); m.Topic != "order.placed" || wire.ArrivedOn(m.Headers) != want {
			t.Errorf("from %s: topic %s, headers %v", arrival, m.Topic, m.Headers)
		}
	}
}
