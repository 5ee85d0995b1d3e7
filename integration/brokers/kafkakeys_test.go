package brokers

import (
	"errors"
	"fmt"
	"maps"
	"slices"
	"strings"
	"testing"
	"time"

	"github.com/twmb/franz-go/pkg/kadm"
	"github.com/twmb/franz-go/pkg/kgo"

	"github.com/capbus/gocap/cap"
	"github.com/capbus/gocap/integration/internal/harness"
	"github.com/capbus/gocap/integration/internal/kafkatopic"
	"github.com/capbus/gocap/storage/memstore"
	"github.com/capbus/gocap/transport"
	"github.com/capbus/gocap/transport/kafka"
)

const kafkaKeys = 20

// growingTopic has a publisher whose instances run one after another.
type growingTopic struct {
	t     *testing.T
	cfg   kafka.Config
	name  string
	store *memstore.Store
}

func newGrowingTopic(t *testing.T) *growingTopic {
	t.Helper()
	cfg, _ := kafkaConfig(t)
	return &growingTopic{t: t, cfg: cfg, name: cfg.Prefix + "order.placed", store: newStore()}
}

// publish sends three messages of each key from a new instance, and returns the partition of each key.
func (g *growingTopic) publish(keyRun int) map[string]int32 {
	g.t.Helper()
	return g.publishFrom(g.store, closing(g.t, kafka.New(g.cfg)), keyRun)
}

func (g *growingTopic) publishFrom(store *memstore.Store, tr transport.Transport, keyRun int) map[string]int32 {
	t := g.t
	t.Helper()
	const each = 3
	reader := kafkaClient(t, g.cfg.Brokers, kgo.ConsumeTopics(g.name))
	defer reader.Close()
	round := cap.NewID()
	bus := harness.NewBus(t, store, tr, func(o *cap.Options) { o.KeyRun = keyRun })
	for i := range each * kafkaKeys {
		harness.Must(t, bus.Publish(t.Context(), cap.NoTx, "order.placed", round, cap.WithKey(fmt.Sprint("key", i%kafkaKeys))))
	}
	harness.Start(t, bus)
	defer harness.Stop(t, bus)
	waitSent(t, bus)
	partitions := map[string]int32{}
	for n := 0; n < each*kafkaKeys; {
		for r := range reader.PollFetches(t.Context()).RecordsAll() {
			if !strings.Contains(string(r.Value), round) {
				continue
			}
			if p, known := partitions[string(r.Key)]; known && p != r.Partition {
				t.Fatalf("%s is in the partitions %d and %d", r.Key, p, r.Partition)
			}
			partitions[string(r.Key)] = r.Partition
			n++
		}
	}
	return partitions
}

func lastPartition(partitions map[string]int32) int32 {
	return slices.Max(slices.Collect(maps.Values(partitions)))
}

func TestKafkaKeysKeepTheirPartitions(t *testing.T) {
	t.Parallel()
	g := newGrowingTopic(t)
	first := g.publish(1)
	kafkatopic.Grow(t, g.cfg.Brokers, g.name, 6)
	for _, keyRun := range []int{1, 10} { // a key run has another producer
		if got := g.publish(keyRun); !maps.Equal(got, first) {
			t.Errorf("with KeyRun %d, the keys have moved from %v to %v", keyRun, first, got)
		}
	}
	bus := harness.StartBus(t, g.store, closing(t, kafka.New(g.cfg)))
	harness.Must(t, bus.Publish(t.Context(), cap.NoTx, "order.placed", "", cap.WithKey("k")))
	wantNote(t, bus, "keys stay in 2 of 6 partitions")
	wantHealthy(t, bus)
	harness.Stop(t, bus)

	g.cfg.KeyPartitions = map[string]int32{g.name: 5}
	raised := g.publish(1)
	if lastPartition(raised) != 4 {
		t.Errorf("with five partitions for keys, they are in %v", raised)
	}
	g.cfg.KeyPartitions = nil
	if got := g.publish(1); !maps.Equal(got, raised) {
		t.Errorf("after a rollback of the setting, the keys have moved from %v to %v", raised, got)
	}
}

// Shards share a transport, and any of them may be the first to send after a restart.
func TestKafkaKeysOfEachShardKeepTheirPartitions(t *testing.T) {
	t.Parallel()
	g := newGrowingTopic(t)
	other, added := newStore(), newStore()
	tr := closing(t, kafka.New(g.cfg))
	first := g.publishFrom(g.store, tr, 1)
	g.publishFrom(other, tr, 1)
	kafkatopic.Grow(t, g.cfg.Brokers, g.name, 6)
	for _, shards := range [][]*memstore.Store{{other, g.store}, {added, g.store}} {
		restarted := closing(t, kafka.New(g.cfg))
		for _, shard := range shards {
			if got := g.publishFrom(shard, restarted, 1); shard != added && !maps.Equal(got, first) {
				t.Errorf("the keys have moved from %v to %v", first, got)
			}
		}
	}
}

// The producer still knows the former number of partitions when the first key is sent.
func TestKafkaFirstKeysAfterAddedPartitionsDoNotMove(t *testing.T) {
	t.Parallel()
	g := newGrowingTopic(t)
	g.cfg.RefreshInterval = time.Hour
	tr := closing(t, kafka.New(g.cfg))
	send(t, tr, "order.placed", "without a key")
	kafkatopic.Grow(t, g.cfg.Brokers, g.name, 6)
	first := g.publishFrom(g.store, tr, 1)
	if got := g.publish(1); !maps.Equal(got, first) {
		t.Errorf("the keys have moved from %v to %v", first, got)
	}
}

func TestKafkaKeysFitASmallerTopic(t *testing.T) {
	t.Parallel()
	for _, keyRun := range []int{1, 10} {
		g := newGrowingTopic(t)
		g.cfg.Partitions = 6
		tr := closing(t, kafka.New(g.cfg))
		g.publishFrom(g.store, tr, keyRun)
		kafkatopic.Delete(t, g.cfg.Brokers, g.name)
		kafkatopic.Create(t, g.cfg.Brokers, g.name, 2)
		if got := g.publishFrom(g.store, tr, keyRun); lastPartition(got) != 1 {
			t.Errorf("with KeyRun %d, the keys are in %v", keyRun, got)
		}
	}
}

func TestKafkaAdoptedTopicsUseAddedPartitions(t *testing.T) {
	t.Parallel()
	for name, adopt := range map[string]func(*kafka.Config){
		"KeyHash":   func(c *kafka.Config) { c.KeyHash = kafka.Murmur2 },
		"Groups":    func(c *kafka.Config) { c.Groups = map[string]string{"g.v1": "old"} },
		"DotNetCAP": func(c *kafka.Config) { c.DotNetCAP = true },
	} {
		t.Run(name, func(t *testing.T) {
			t.Parallel()
			g := newGrowingTopic(t)
			adopt(&g.cfg)
			g.publish(1)
			kafkatopic.Grow(t, g.cfg.Brokers, g.name, 3)
			if got := g.publish(1); lastPartition(got) != 2 {
				t.Errorf("the keys are in %v", got)
			}
			g.cfg.KeyPartitions = map[string]int32{g.name: 3}
			wantRefusal(t, kafka.New(g.cfg), "Config.KeyPartitions excludes")
		})
	}
}

func TestKafkaKeysWaitForTheConfiguredPartitions(t *testing.T) {
	t.Parallel()
	g := newGrowingTopic(t)
	declare(t, closing(t, kafka.New(g.cfg)), "g", "order.placed")
	g.cfg.KeyPartitions = map[string]int32{g.name: 3}
	tr := closing(t, kafka.New(g.cfg))
	keyed := kafkaRun("k")[:1]
	if err := tr.Send(t.Context(), keyed)[0]; !errors.Is(err, transport.ErrBusy) || !strings.Contains(err.Error(), "has 2 partitions") {
		t.Errorf("Send returned %v", err)
	}
	kafkatopic.Grow(t, g.cfg.Brokers, g.name, 3)
	harness.Must(t, tr.Send(t.Context(), keyed)[0])
}

func TestKafkaCreatesEnoughPartitionsForTheKeys(t *testing.T) {
	t.Parallel()
	for _, creator := range []string{"publisher", "subscriber"} {
		g := newGrowingTopic(t)
		g.cfg.KeyPartitions = map[string]int32{g.name: 12}
		tr := closing(t, kafka.New(g.cfg))
		if creator == "subscriber" {
			declare(t, tr, "g", "order.paid", "order.placed")
		} else {
			send(t, tr, "order.paid", "paid")
		}
		if last := lastPartition(g.publish(1)); last < 6 {
			t.Errorf("if the %s creates the topic, the keys end at partition %d", creator, last)
		}
		other := g.cfg.Prefix + "order.paid"
		topics, err := kadm.NewClient(kafkaClient(t, g.cfg.Brokers)).ListTopics(t.Context(), g.name, other)
		harness.Must(t, err)
		if keyed, plain := len(topics[g.name].Partitions), len(topics[other].Partitions); keyed != 12 || plain != int(g.cfg.Partitions) {
			t.Errorf("the %s has created %d and %d partitions", creator, keyed, plain)
		}
	}
}
