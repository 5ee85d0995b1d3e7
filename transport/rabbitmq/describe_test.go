package rabbitmq_test

import (
	"reflect"
	"testing"

	"github.com/capbus/gocap/transport"
	"github.com/capbus/gocap/transport/rabbitmq"
)

func TestDescribeQueue(t *testing.T) {
	t.Parallel()
	const command = "rabbitmqctl delete_queue --vhost shop "
	for name, c := range map[string]struct {
		cfg   rabbitmq.Config
		retry *transport.BrokerRetry
		want  transport.QueueDescription
	}{
		"own": {want: transport.QueueDescription{Name: "g.v1", Delete: []string{command + "g.v1"}, Unbinds: true}},
		"adopted": {
			cfg:  rabbitmq.Config{Queues: map[string]string{"g.v1": "old orders"}},
			want: transport.QueueDescription{Name: "old orders", Delete: []string{command + "'old orders'"}},
		},
		"broker retry": {
			retry: &transport.BrokerRetry{},
			want:  transport.QueueDescription{Name: "g.v1", Delete: []string{command + "g.v1", command + "g.v1.retry", command + "g.v1.dlq"}, Unbinds: true},
		},
	} {
		c.cfg.URL = "amqp://user:secret@127.0.0.1:1/shop" // it does not connect
		tr := rabbitmq.New(c.cfg)
		if got := tr.DescribeQueue(transport.Source{Group: "g.v1", Topics: []string{"a"}, Retry: c.retry}); !reflect.DeepEqual(got, c.want) {
			t.Errorf("%s: got %+v", name, got)
		}
		must(t, tr.Close())
	}
}
