package brokers

import (
	"errors"
	"fmt"
	"testing"

	"github.com/twmb/franz-go/pkg/kerr"
	"github.com/twmb/franz-go/pkg/kfake"
	"github.com/twmb/franz-go/pkg/kmsg"

	"github.com/capbus/gocap/integration/internal/harness"
	"github.com/capbus/gocap/internal/testkit/testenv"
	"github.com/capbus/gocap/internal/testkit/testwait"
	"github.com/capbus/gocap/transport"
	"github.com/capbus/gocap/transport/kafka"
)

const (
	minInSync       = "min.insync.replicas"
	uncleanElection = "unclean.leader.election.enable"
)

// wantReplication checks a topic's replication factor, min.insync.replicas and unclean elections.
func (c kafkaCluster) wantReplication(topic, want string) {
	c.t.Helper()
	var got string
	testwait.Eventually(c.t, topic+" is described", func() bool {
		metadata, metadataErr := c.admin.Metadata(c.t.Context(), topic)
		described, err := c.admin.DescribeTopicConfigs(c.t.Context(), topic)
		if errors.Join(metadataErr, err) != nil || metadata.Topics[topic].Err != nil || described[0].Err != nil {
			return false
		}
		settings := map[string]string{}
		for _, setting := range described[0].Configs {
			settings[setting.Key] = setting.MaybeValue()
		}
		got = fmt.Sprint(len(metadata.Topics[topic].Partitions[0].Replicas), " ", settings[minInSync], " ", settings[uncleanElection])
		return true
	})
	if got != want {
		c.t.Errorf("topic %s has the replication %q, want %q", topic, got, want)
	}
}

func TestKafkaTopicsOutlastABroker(t *testing.T) {
	t.Parallel()
	testenv.Full(t)
	c := startKafkaCluster(t, "default.replication.factor=1", minInSync+"=1", uncleanElection+"=true")
	open := func(cfg kafka.Config) adapter {
		cfg.Brokers = c.cfg.Brokers
		cfg.RefreshInterval = 2 * refresh
		return closing(t, kafka.New(cfg))
	}
	send(t, open(kafka.Config{AllowLoss: true}), "lossy", "")
	wantKafkaStartError(t, open(kafka.Config{}), "lossy", "flush.messages=1")
	c.wantReplication("lossy", "1 1 true")
	send(t, open(kafka.Config{Replicas: 2}), "two", "")
	c.wantReplication("two", "2 1 false")
	send(t, open(kafka.Config{TopicConfigs: map[string]string{minInSync: "3"}}), "strict", "")
	c.wantReplication("strict", "3 3 false")
	shared := open(kafka.Config{Topic: "all"})
	testwait.Eventually(t, "the group is declared", func() bool {
		err := shared.Declare(t.Context(), transport.Source{Group: "shared.v1", Topics: []string{"order.*"}})
		if !errors.Is(err, transport.ErrUnavailable) { // a node may not know the new topic yet, and a bus then declares again
			harness.Must(t, err)
		}
		return err == nil
	})
	c.wantReplication("gocap--.all--patterns", "3 2 false")

	tr := open(kafka.Config{Partitions: 1})
	publisher := harness.Start(t, newBus(t, tr))
	want := harness.PublishRange(t, publisher, "order.placed", 0, 100)
	waitSent(t, publisher)
	c.wantReplication("order.placed", "3 2 false")
	c.coordinator("g.v1") // the topic of the offsets needs all three
	metadata, err := c.admin.Metadata(t.Context(), "order.placed")
	harness.Must(t, err)
	leader := metadata.Topics["order.placed"].Partitions[0].Leader
	c.kill(leader)
	c.waitInSync("order.placed", leader%3+1, (leader+1)%3+1)
	_, seen := listen(t, tr, "order.placed")
	seen.WaitFor(t, append(want, harness.PublishRange(t, publisher, "order.placed", 100, 110)...))

	send(t, tr, "created.meanwhile", "")
	c.wantReplication("created.meanwhile", "3 2 false")
}

// Each simulated cluster has its own defaults and policy.
func TestKafkaReplicationFitsTheCluster(t *testing.T) {
	t.Parallel()
	type topic = kmsg.CreateTopicsRequestTopic
	for name, c := range map[string]struct {
		replicas int16  // the default, or -1 if the user may not see it
		inSync   string // the default
		refuses  func(topic) *kerr.Error
		want     string
	}{
		"stock":           {1, "1", nil, "3 map[min.insync.replicas:2]"},
		"safer defaults":  {5, "3", nil, "-1 map[]"},
		"only replicated": {3, "1", nil, "-1 map[min.insync.replicas:2]"},
		"hidden defaults": {-1, "", nil, "3 map[min.insync.replicas:2 unclean.leader.election.enable:false]"},
		"two brokers": {1, "1", func(t topic) *kerr.Error {
			return map[int16]*kerr.Error{3: kerr.InvalidReplicationFactor}[t.ReplicationFactor]
		}, "2 map[]"},
		"fixed settings": {1, "1", func(t topic) *kerr.Error {
			return map[bool]*kerr.Error{true: kerr.PolicyViolation}[len(t.Configs) > 0]
		}, "3 map[]"},
		"fixed replicas": {1, "1", func(t topic) *kerr.Error {
			return map[bool]*kerr.Error{true: kerr.PolicyViolation}[t.ReplicationFactor != -1]
		}, "-1 map[flush.messages:1]"},
	} {
		t.Run(name, func(t *testing.T) {
			t.Parallel()
			cluster := startKafka(t, kfake.NumBrokers(3))
			var accepted harness.Journal
			cluster.ControlKey(kmsg.CreateTopics.Int16(), func(r kmsg.Request) (kmsg.Response, error, bool) {
				cluster.KeepControl()
				request := r.(*kmsg.CreateTopicsRequest)
				wanted := request.Topics[0]
				result := kmsg.NewCreateTopicsResponseTopic()
				result.Topic = wanted.Topic
				switch {
				case request.ValidateOnly:
					result.ReplicationFactor = c.replicas
					if c.replicas > 0 {
						result.Configs = []kmsg.CreateTopicsResponseTopicConfig{{Name: minInSync, Value: &c.inSync}, {Name: uncleanElection, Value: new("false")}}
					}
				case c.refuses != nil && c.refuses(wanted) != nil:
					result.ErrorCode = c.refuses(wanted).Code
				default:
					settings := map[string]string{}
					for _, setting := range wanted.Configs {
						settings[setting.Name] = *setting.Value
					}
					accepted.Add(fmt.Sprint(wanted.ReplicationFactor, " ", settings))
					return nil, nil, false
				}
				response := request.ResponseKind().(*kmsg.CreateTopicsResponse)
				response.Topics = append(response.Topics, result)
				return response, nil, true
			})
			send(t, closing(t, kafka.New(kafka.Config{Brokers: cluster.ListenAddrs()[0]})), "order.placed", "")
			accepted.Exactly(t, []string{c.want})
		})
	}
}
