package brokers

import (
	"errors"
	"testing"

	"github.com/twmb/franz-go/pkg/kmsg"

	"github.com/capbus/gocap/integration/internal/harness"
	"github.com/capbus/gocap/internal/testkit/testenv"
	"github.com/capbus/gocap/transport"
	"github.com/capbus/gocap/transport/kafka"
)

// A broker confirms the request that exceeds a quota, and the client delays the next one.
func TestKafkaTimeoutUnderQuota(t *testing.T) {
	t.Parallel()
	testenv.Full(t)
	for name, messages := range map[string]func() []*transport.Message{
		"one message":  func() []*transport.Message { return []*transport.Message{newMessage("order.placed", "")} },
		"run of a key": func() []*transport.Message { return kafkaRun("k") },
	} {
		t.Run(name, func(t *testing.T) {
			t.Parallel()
			cluster := startKafka(t)
			tr := closing(t, kafka.New(kafka.Config{Brokers: cluster.ListenAddrs()[0], Partitions: 1}))
			cluster.ControlKey(kmsg.Produce.Int16(), func(request kmsg.Request) (kmsg.Response, error, bool) {
				response, topic := request.ResponseKind().(*kmsg.ProduceResponse), request.(*kmsg.ProduceRequest).Topics[0]
				response.ThrottleMillis = 600_000
				response.Topics = []kmsg.ProduceResponseTopic{{
					Topic: topic.Topic, TopicID: topic.TopicID, Partitions: []kmsg.ProduceResponseTopicPartition{kmsg.NewProduceResponseTopicPartition()},
				}}
				return response, nil, true
			})
			harness.Must(t, errors.Join(tr.Send(t.Context(), messages())...))
			for _, err := range tr.Send(t.Context(), messages()) {
				if !errors.Is(err, transport.ErrBusy) || !errors.Is(err, transport.ErrThrottled) {
					t.Errorf("got %v, want %v", err, transport.ErrThrottled)
				}
			}
			if stored := cluster.PartitionInfo("order.placed", 0).HighWatermark; stored != 0 {
				t.Errorf("%d delayed records are stored, which a retry would duplicate", stored)
			}
		})
	}
}
