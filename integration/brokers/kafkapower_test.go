package brokers

import (
	"errors"
	"fmt"
	"os"
	"path/filepath"
	"strings"
	"testing"

	"github.com/twmb/franz-go/pkg/kadm"
	"github.com/twmb/franz-go/pkg/kfake"
	"github.com/twmb/franz-go/pkg/kmsg"
	"github.com/twmb/franz-go/pkg/kversion"

	"github.com/capbus/gocap/integration/internal/harness"
	"github.com/capbus/gocap/integration/internal/kafkatopic"
	"github.com/capbus/gocap/internal/testkit/testenv"
	"github.com/capbus/gocap/internal/testkit/testwait"
	"github.com/capbus/gocap/transport"
	"github.com/capbus/gocap/transport/kafka"
)

// flushMessages returns that setting of a topic, or "" while the broker does not know the topic.
func flushMessages(t *testing.T, admin *kadm.Client, topic string) string {
	t.Helper()
	described, err := admin.DescribeTopicConfigs(t.Context(), topic)
	harness.Must(t, err)
	for _, setting := range described[0].Configs {
		if setting.Key == "flush.messages" {
			return setting.MaybeValue()
		}
	}
	return ""
}

func TestKafkaFlushesTheOnlyReplica(t *testing.T) {
	t.Parallel()
	cfg, admin := kafkaConfig(t)
	send(t, closing(t, kafka.New(cfg)), "default", "")
	cfg.Replicas = 1
	send(t, closing(t, kafka.New(cfg)), "one", "")
	cfg.AllowLoss = true
	send(t, closing(t, kafka.New(cfg)), "lossy", "")
	for topic, flushed := range map[string]bool{"default": true, "one": true, "lossy": false} {
		if got := flushMessages(t, admin, cfg.Prefix+topic); got == "" || (got == "1") != flushed {
			t.Errorf("topic %s has flush.messages=%s", topic, got)
		}
	}
}

func TestKafkaRefusesAnUnflushedTopicWithOneReplica(t *testing.T) {
	t.Parallel()
	const remedy = "--add-config flush.messages=1"
	cfg, admin := kafkaConfig(t)
	topic := cfg.Prefix + "order.placed"
	lossy := cfg
	lossy.AllowLoss = true
	send(t, closing(t, kafka.New(lossy)), "order.placed", "old")
	declare(t, closing(t, kafka.New(lossy)), "lossy", "order.placed")
	declare(t, closing(t, kafka.New(cfg)), "wildcard", "order.*")

	tr := closing(t, kafka.New(cfg))
	wantKafkaStartError(t, tr, "order.placed", remedy)
	err := tr.Send(t.Context(), []*transport.Message{newMessage("order.placed", "refused")})[0]
	if !errors.Is(err, transport.ErrBusy) || !strings.Contains(err.Error(), remedy) {
		t.Errorf("Send returned %v", err)
	}

	_, err = admin.AlterTopicConfigs(t.Context(), []kadm.AlterConfig{{Name: "flush.messages", Value: new("1")}}, topic)
	harness.Must(t, err)
	testwait.Eventually(t, "the broker has the setting", func() bool { return flushMessages(t, admin, topic) == "1" })
	send(t, tr, "order.placed", "new")
	bus, seen := listen(t, tr, "order.placed")
	seen.WaitFor(t, []string{"old", "new"})
	harness.Stop(t, bus)
	seen.Exactly(t, []string{"old", "new"})
}

// BenchmarkKafkaFlush measures one sender of 1 KiB messages, with and without the flush of the only replica.
func BenchmarkKafkaFlush(b *testing.B) {
	brokers := testenv.Kafka(b)
	for _, size := range []int{1, 100} {
		for _, allowLoss := range []bool{true, false} {
			b.Run(fmt.Sprintf("batch=%d/AllowLoss=%t", size, allowLoss), func(b *testing.B) {
				cfg := kafka.Config{Brokers: brokers, Prefix: uniqueName() + ".", Replicas: 1, AllowLoss: allowLoss}
				tr := kafka.New(cfg)
				defer func() { harness.Must(b, tr.Close()) }()
				msgs := make([]*transport.Message, size)
				for i := range msgs {
					msgs[i] = newMessage("order.placed", strings.Repeat("x", 1024))
					msgs[i].Headers[transport.HeaderKey] = fmt.Sprint(i)
				}
				harness.Must(b, errors.Join(tr.Send(b.Context(), msgs)...))
				for b.Loop() {
					harness.Must(b, errors.Join(tr.Send(b.Context(), msgs)...))
				}
				b.ReportMetric(float64(b.N*size)/b.Elapsed().Seconds(), "msgs/s")
				kafkatopic.Delete(b, brokers, cfg.Prefix+"order.placed")
			})
		}
	}
}

// kafkaLogSizes returns the lengths of all logs except that of the controller, which is always on the disk.
func kafkaLogSizes(t *testing.T, dir string) map[string]int64 {
	t.Helper()
	files, err := filepath.Glob(filepath.Join(dir, "*", "*.log"))
	harness.Must(t, err)
	sizes := map[string]int64{}
	for _, file := range files {
		info, err := os.Stat(file)
		harness.Must(t, err)
		if !strings.Contains(file, "__cluster_metadata") {
			sizes[file] = info.Size()
		}
	}
	return sizes
}

// The power failure takes back the last commits together with the last records, so every commit is within its log.
func TestKafkaReportsATruncationThatAlsoTakesBackTheCommits(t *testing.T) {
	t.Parallel()
	testenv.Full(t)
	dir := t.TempDir()
	server := testenv.StartKafka(t, "log.dirs="+dir)
	admin := kadm.NewClient(kafkaClient(t, server.Addr))
	testwait.Eventually(t, "the broker has a group coordinator", func() bool { return admin.FindGroupCoordinators(t.Context(), "g").Ok() })
	cfg := kafka.Config{Brokers: server.Addr, AllowLoss: true, Partitions: 1, RefreshInterval: 2 * refresh, SessionTimeout: lease}
	running := &stoppedService{cfg: cfg, admin: admin, store: newStore()}
	running.cfg.Prefix = "running."
	stopped := &stoppedService{cfg: cfg, admin: admin, store: newStore()}
	stopped.cfg.Prefix = "stopped."
	// Without recorded positions, only the member knows how far the running group has read.
	tr := closing(t, withPositions{kafka.New(running.cfg), fixedNote(nil)})
	runningBus := harness.StartBus(t, running.store, tr, harness.WithSubscriptions(harness.Subscribe("order.placed", running.seen.Handle)))
	stoppedBus := stopped.start(t)
	handleUpTo := func(n int) {
		harness.PublishRange(t, runningBus, "order.placed", n-10, n)
		harness.PublishRange(t, stoppedBus, "order.placed", n-10, n)
		waitKafkaCommit(t, admin, running.cfg.Prefix, int64(n))
		waitKafkaCommit(t, admin, stopped.cfg.Prefix, int64(n))
	}
	handleUpTo(10)
	onDisk := kafkaLogSizes(t, dir)
	handleUpTo(20)
	harness.Stop(t, stoppedBus)

	harness.Must(t, server.Kill())
	for file, size := range onDisk {
		harness.Must(t, os.Truncate(file, size))
	}
	harness.Must(t, server.Start(t.Context()))
	wantReason(t, runningBus, "truncated partition 0 of topic running.order.placed")
	running.seen.WaitFor(t, harness.PublishRange(t, runningBus, "order.placed", 20, 21))
	stoppedBus = stopped.start(t)
	wantReason(t, stoppedBus, "truncated partition 0 of topic stopped.order.placed")
	stopped.seen.WaitFor(t, harness.PublishRange(t, stoppedBus, "order.placed", 20, 21))
}

func TestKafkaWithOneReplicaWorksWithoutDescribeConfigs(t *testing.T) {
	t.Parallel()
	versions := kversion.Stable()
	versions.SetMaxKeyVersion(kmsg.DescribeConfigs.Int16(), -1)
	addr := startKafka(t, kfake.MaxVersions(versions)).ListenAddrs()[0]
	bus, seen := listen(t, closing(t, kafka.New(kafka.Config{Brokers: addr})), "order.placed")
	seen.WaitFor(t, harness.PublishRange(t, bus, "order.placed", 0, 3))
	wantHealthy(t, bus)
	wantNote(t, bus, "could not be checked")
}
