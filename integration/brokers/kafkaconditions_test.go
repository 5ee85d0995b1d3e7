package brokers

import (
	"context"
	"crypto/tls"
	"crypto/x509"
	"encoding/pem"
	"errors"
	"fmt"
	"os"
	"path/filepath"
	"slices"
	"strings"
	"testing"
	"time"

	"github.com/twmb/franz-go/pkg/kadm"
	"github.com/twmb/franz-go/pkg/kerr"
	"github.com/twmb/franz-go/pkg/kgo"
	"github.com/twmb/franz-go/pkg/kmsg"
	"github.com/twmb/franz-go/pkg/sasl/plain"

	"github.com/capbus/gocap/cap"
	"github.com/capbus/gocap/integration/internal/harness"
	"github.com/capbus/gocap/integration/internal/kafkatopic"
	"github.com/capbus/gocap/internal/testkit/testenv"
	"github.com/capbus/gocap/internal/testkit/testwait"
	"github.com/capbus/gocap/transport"
	"github.com/capbus/gocap/transport/kafka"
)

// Kafka is never full: it deletes old records, and a broker whose disk is full stops.
func kafkaFixture() fixture {
	return fixture{
		name: "kafka", plain: plainKafka, restricted: restrictedKafka, cluster: changingKafka, foreign: foreignKafka, rotating: rotatingKafka,
		vanishing: vanishingKafka,
	}
}

func kafkaOpener(t *testing.T, cfg kafka.Config) opener {
	t.Helper()
	return func(n *network) transport.Transport {
		cfg.Options = []kgo.Opt{kgo.Dialer(n.dial)}
		return closing(t, kafka.New(cfg))
	}
}

func plainKafka(t *testing.T) opener {
	t.Helper()
	cfg, _ := kafkaConfig(t)
	return kafkaOpener(t, kafka.Config{Brokers: cfg.Brokers, Prefix: cfg.Prefix})
}

func foreignKafka(t *testing.T) (transport.Transport, func(rawMessage) bool) {
	t.Helper()
	cfg, _ := kafkaConfig(t)
	cfg.Partitions = 1
	tr, client := closing(t, kafka.New(cfg)), kafkaClient(t, cfg.Brokers)
	declare(t, tr, "g", "order.placed")
	return tr, func(m rawMessage) bool {
		r := &kgo.Record{Topic: cfg.Prefix + "order.placed", Value: m.body}
		for _, h := range m.headers {
			r.Headers = append(r.Headers, kgo.RecordHeader{Key: h[0], Value: []byte(h[1])})
		}
		harness.Must(t, client.ProduceSync(t.Context(), r).FirstErr())
		return true
	}
}

// securedKafka is a node with TLS, SASL and ACLs, whose users have no permissions at first.
type securedKafka struct {
	t     *testing.T
	addr  string
	tls   *tls.Config
	admin *kadm.Client
	topic string // Config.Topic
}

func startSecuredKafka(t *testing.T) securedKafka {
	t.Helper()
	serverTLS, clientTLS := certificates()
	key, err := x509.MarshalPKCS8PrivateKey(serverTLS.Certificates[0].PrivateKey)
	harness.Must(t, err)
	keystore := filepath.Join(t.TempDir(), "keystore.pem")
	harness.Must(t, os.WriteFile(keystore, slices.Concat(
		pem.EncodeToMemory(&pem.Block{Type: "PRIVATE KEY", Bytes: key}),
		pem.EncodeToMemory(&pem.Block{Type: "CERTIFICATE", Bytes: serverTLS.Certificates[0].Certificate[0]}),
	), 0o600))
	addr := fmt.Sprint("127.0.0.1:", testenv.FreePort(t))
	node := testenv.StartKafka(t,
		"listeners=SECURE://"+addr, "advertised.listeners=SECURE://"+addr, "listener.security.protocol.map=SECURE:SASL_SSL",
		"ssl.keystore.type=PEM", "ssl.keystore.location="+keystore, "sasl.enabled.mechanisms=PLAIN",
		fmt.Sprintf("listener.name.secure.plain.sasl.jaas.config=org.apache.kafka.common.security.plain.PlainLoginModule required user_publisher=%[1]q user_consumer=%[1]q;", secret),
		"authorizer.class.name=org.apache.kafka.metadata.authorizer.StandardAuthorizer", "super.users=User:ANONYMOUS",
	)
	return securedKafka{t: t, addr: addr, tls: clientTLS, admin: kadm.NewClient(kafkaClient(t, node.DSN))}
}

func (k securedKafka) open(user, password string) adapter {
	return closing(k.t, kafka.New(kafka.Config{Brokers: k.addr, Topic: k.topic, Partitions: 2, RefreshInterval: 2 * refresh, Options: []kgo.Opt{
		kgo.DialTLSConfig(k.tls), kgo.SASL(plain.Auth{User: user, Pass: password}.AsMechanism()),
	}}))
}

// grant allows an operation on the resources whose names start with the given ones.
func (k securedKafka) grant(user string, operation kadm.ACLOperation, resources *kadm.ACLBuilder) {
	acl := resources.ResourcePatternType(kadm.ACLPatternPrefixed).Allow("User:" + user).AllowHosts("*").Operations(operation)
	_, err := k.admin.CreateACLs(k.t.Context(), acl)
	harness.Must(k.t, err)
	testwait.Eventually(k.t, "the broker has the ACL", func() bool {
		found, err := k.admin.DescribeACLs(k.t.Context(), acl)
		return err == nil && len(found[0].Described) > 0
	})
}

func (k securedKafka) create(topic string, partitions int32) {
	_, err := k.admin.CreateTopic(k.t.Context(), partitions, 1, kafkatopic.Flushed(), topic)
	harness.Must(k.t, err)
}

func restrictedKafka(t *testing.T) (publisher, consumer transport.Transport) {
	t.Helper()
	k := startSecuredKafka(t)
	k.create("order.placed", 2)
	k.grant("publisher", kadm.OpWrite, kadm.NewACLs().Topics("order."))
	k.grant("consumer", kadm.OpRead, kadm.NewACLs().Topics("order."))
	k.grant("consumer", kadm.OpRead, kadm.NewACLs().Groups("g.v1"))
	k.grant("consumer", kadm.OpRead, kadm.NewACLs().Groups("ordered.v1"))
	return k.open("publisher", secret), k.open("consumer", secret)
}

// wantStalled checks that a consumer starts, and that Health has the reason.
func (k securedKafka) wantStalled(topic, reason string) {
	bus, _ := listen(k.t, k.open("consumer", secret), topic)
	wantReason(k.t, bus, reason)
	harness.Stop(k.t, bus)
}

// checkSharedTopic grants what the manual lists for Config.Topic. The consumer can read its group.
func (k securedKafka) checkSharedTopic() {
	const patterns = "gocap--.all--patterns"
	k.topic = "all"
	k.create(k.topic, 1)
	k.create(patterns, 1)
	k.grant("publisher", kadm.OpWrite, kadm.NewACLs().Topics(k.topic))
	k.grant("consumer", kadm.OpRead, kadm.NewACLs().Topics(k.topic))
	k.grant("consumer", kadm.OpWrite, kadm.NewACLs().Topics(patterns))
	publisher := k.open("publisher", secret)
	send(k.t, publisher, "other", "skipped")
	send(k.t, publisher, "order.placed", "shared")
	bus, seen := listen(k.t, k.open("consumer", secret), "order.placed")
	wantReason(k.t, bus, patterns+": TOPIC_AUTHORIZATION_FAILED")
	k.grant("consumer", kadm.OpRead, kadm.NewACLs().Topics(patterns))
	seen.WaitFor(k.t, []string{"shared"})
	wantHealthy(k.t, bus)
	harness.Stop(k.t, bus)
}

func TestKafkaPermissionsAndQuota(t *testing.T) {
	t.Parallel()
	testenv.Full(t)
	k := startSecuredKafka(t)
	wantRefusal(t, k.open("consumer", "wrong"), "SASL")
	publisher, consumer := k.open("publisher", secret), k.open("consumer", secret)
	wantSendError := func(want string) {
		t.Helper()
		err := publisher.Send(t.Context(), []*transport.Message{newMessage("order.placed", "refused")})[0]
		if err == nil || !strings.Contains(err.Error(), want) || errors.Is(err, transport.ErrRejected) {
			t.Errorf("Send returned %v, want an error with %q", err, want)
		}
	}
	wantKafkaStartError(t, consumer, "order.placed", "grant Read")
	k.grant("consumer", kadm.OpRead, kadm.NewACLs().Topics("order.placed"))
	wantKafkaStartError(t, consumer, "order.placed", "grant Create")
	k.grant("publisher", kadm.OpCreate, kadm.NewACLs().Topics("order."))
	wantSendError("Write")
	k.grant("publisher", kadm.OpDescribe, kadm.NewACLs().Topics("order."))
	wantSendError("grant Write")
	k.grant("publisher", kadm.OpWrite, kadm.NewACLs().Topics("order."))
	send(t, publisher, "order.placed", "placed")
	wantKafkaStartError(t, consumer, "order.placed", "grant Read on the group")
	k.grant("consumer", kadm.OpDescribe, kadm.NewACLs().Groups("g.v1"))
	k.wantStalled("order.placed", "grant Read on the group")
	k.grant("consumer", kadm.OpRead, kadm.NewACLs().Groups("g.v1"))
	k.checkSharedTopic()

	// Write implies Describe, so the wildcard finds a topic that it cannot read.
	send(t, publisher, "order.audit", "audit")
	k.grant("consumer", kadm.OpWrite, kadm.NewACLs().Topics("order.audit"))
	k.wantStalled("order.audit", "lacks the Read permission (topic order.audit)")
	bus, seen := listen(t, k.open("consumer", secret), "order.*")
	seen.WaitFor(t, []string{"placed"})
	wantNote(t, bus, "without the Read permission (topic order.audit)")
	wantHealthy(t, bus)
	readAudit := kadm.NewACLs().Topics("order.audit")
	k.grant("consumer", kadm.OpRead, readAudit)
	seen.WaitFor(t, []string{"audit"})

	_, err := k.admin.DeleteACLs(t.Context(), readAudit)
	harness.Must(t, err)
	wantNote(t, bus, "without the Read permission (topic order.audit)")
	send(t, publisher, "order.audit", "while revoked")
	send(t, publisher, "order.placed", "still read")
	seen.WaitFor(t, []string{"still read"})
	k.grant("consumer", kadm.OpRead, readAudit)
	seen.WaitFor(t, []string{"while revoked"})

	_, err = k.admin.AlterClientQuotas(t.Context(), []kadm.AlterClientQuotaEntry{{
		Entity: kadm.ClientQuotaEntity{{Type: "user", Name: new("publisher")}},
		Ops:    []kadm.AlterClientQuotaOp{{Key: "producer_byte_rate", Value: 1000}},
	}})
	harness.Must(t, err)
	testwait.Eventually(t, "Audit notes the quota", func() bool {
		send(t, publisher, "order.placed", "over the quota")
		return mentions(publisher.Audit(t.Context()).Risks, "exceeds a quota")
	})
}

// kafkaCluster has three nodes, with the ids 1 to 3.
type kafkaCluster struct {
	t      *testing.T
	nodes  []*testenv.Server
	cfg    kafka.Config
	client *kgo.Client
	admin  *kadm.Client
}

func startKafkaCluster(t *testing.T, settings ...string) kafkaCluster {
	t.Helper()
	nodes := testenv.StartKafkaCluster(t, func(int) []string {
		return append([]string{"broker.session.timeout.ms=3000", "broker.heartbeat.interval.ms=500", "unclean.leader.election.interval.ms=1000"}, settings...)
	})
	brokers := nodes[0].DSN + "," + nodes[1].DSN + "," + nodes[2].DSN
	client := kafkaClient(t, brokers)
	return kafkaCluster{t, nodes, kafka.Config{Brokers: brokers}, client, kadm.NewClient(client)}
}

// create creates a topic with one partition, which the first replica leads.
func (c kafkaCluster) create(name string, replicas []int32, configs map[string]string) {
	topic := kmsg.CreateTopicsRequestTopic{
		Topic: name, NumPartitions: -1, ReplicationFactor: -1,
		ReplicaAssignment: []kmsg.CreateTopicsRequestTopicReplicaAssignment{{Replicas: replicas}},
	}
	for setting, value := range configs {
		topic.Configs = append(topic.Configs, kmsg.CreateTopicsRequestTopicConfig{Name: setting, Value: &value})
	}
	request := kmsg.NewPtrCreateTopicsRequest()
	request.Topics = append(request.Topics, topic)
	response, err := request.RequestWith(c.t.Context(), c.client)
	harness.Must(c.t, err)
	harness.Must(c.t, kerr.ErrorForCode(response.Topics[0].ErrorCode))
	c.waitInSync(name, replicas...)
}

// waitInSync waits until exactly these replicas of a topic's first partition are in sync.
func (c kafkaCluster) waitInSync(topic string, replicas ...int32) {
	testwait.Eventually(c.t, fmt.Sprint("the replicas ", replicas, " of ", topic, " are in sync"), func() bool {
		metadata, err := c.admin.Metadata(c.t.Context(), topic)
		inSync := metadata.Topics[topic].Partitions[0].ISR
		return err == nil && slices.Equal(slices.Sorted(slices.Values(inSync)), slices.Sorted(slices.Values(replicas)))
	})
}

func (c kafkaCluster) kill(id int32) { harness.Must(c.t, c.nodes[id-1].Kill()) }

func (c kafkaCluster) coordinator(group string) (id int32) {
	testwait.Eventually(c.t, "the group has a coordinator", func() bool {
		found := c.admin.FindGroupCoordinators(c.t.Context(), group)
		id = found[group].NodeID
		return found.Error() == nil
	})
	return id
}

// changingKafka kills the node that leads the key "k" and coordinates the ordered group. The
// other group has another coordinator.
func changingKafka(t *testing.T) (opener, []func()) {
	t.Helper()
	c := startKafkaCluster(t)
	victim := c.coordinator("ordered.v1")
	others := []int32{victim%3 + 1, (victim+1)%3 + 1}
	c.create("order.placed", append([]int32{victim}, others...), nil)
	addPartitions := func() {
		n := 2
		for kgo.StickyKeyPartitioner(nil).ForTopic("").Partition(&kgo.Record{Key: []byte("k")}, n) != 0 { // a key that moves loses its order
			n++
		}
		added, err := c.admin.UpdatePartitions(t.Context(), n, "order.placed")
		harness.Must(t, errors.Join(err, added.Error()))
		testwait.Eventually(t, "the group has the new partitions", func() bool {
			groups, _ := c.admin.DescribeGroups(t.Context(), "ordered.v1")
			return len(groups.AssignedPartitions()["order.placed"]) == n
		})
	}
	kill := func() {
		c.kill(victim)
		c.waitInSync("order.placed", others...)
	}
	return kafkaOpener(t, c.cfg), []func(){addPartitions, kill}
}

// Node 1 fails, and returns after node 2 has failed. Starting a node is costly, so each condition
// has a topic on the same cluster.
//
//nolint:paralleltest // one cluster at a time
func TestKafkaMissingReplicas(t *testing.T) {
	testenv.Full(t)
	c := startKafkaCluster(t)
	c.create("order.placed", []int32{3, 1}, map[string]string{"min.insync.replicas": "2"})
	c.create("unclean", []int32{2, 1}, map[string]string{"min.insync.replicas": "1", "unclean.leader.election.enable": "true"})
	c.create("single", []int32{1}, map[string]string{"flush.messages": "1"})
	var seen harness.Journal
	bus := harness.Start(t, newBus(t, closing(t, kafka.New(c.cfg)), parcels("ordered", &seen)))
	want := publishParcels(t, bus, "a", 20, 100, cap.WithKey("k"))
	probe := closing(t, kafka.New(kafka.Config{Brokers: c.cfg.Brokers, RefreshInterval: 5 * refresh}))
	declare(t, probe, "single", "single")
	uncleanBus, uncleanSeen := listen(t, closing(t, kafka.New(c.cfg)), "unclean")
	send(t, probe, "unclean", "replicated")
	uncleanSeen.Wait(t, 1)
	seen.Wait(t, len(want))

	c.kill(1)
	want = append(want, publishParcels(t, bus, "b", 20, 100, cap.WithKey("k"))...)
	c.waitInSync("order.placed", 3)
	testwait.Eventually(t, "Send gives the broker's reason", func() bool {
		ctx, cancel := context.WithTimeout(t.Context(), 2*time.Second) // it would try for longer
		defer cancel()
		err := probe.Send(ctx, []*transport.Message{newMessage("order.placed", "refused")})[0]
		if err == nil {
			t.Fatal("one replica confirmed a message")
		}
		return errors.Is(err, kerr.NotEnoughReplicas)
	})
	send(t, probe, "unclean", "lost 1", "lost 2")
	uncleanSeen.WaitFor(t, []string{"lost 1", "lost 2"})
	testwait.Eventually(t, "Audit reports the partition without a leader", func() bool {
		return mentions(probe.Audit(t.Context()).Losses, "has no leader (topic single)")
	})

	c.kill(2)
	harness.Must(t, c.nodes[0].Start(t.Context()))
	send(t, probe, "unclean", "after")
	uncleanSeen.WaitFor(t, []string{"after"})
	wantReason(t, uncleanBus, "truncated partition 0 of topic unclean")
	waitSent(t, bus)
	wantInOrder(t, &seen, want)
	wantHealthy(t, bus)
	testwait.Eventually(t, "the broker has few copies", func() bool {
		ends, _ := c.admin.ListEndOffsets(t.Context(), "order.placed")
		end, found := ends.Lookup("order.placed", 0)
		return found && end.Err == nil && end.Offset < int64(len(want))+10
	})
}
