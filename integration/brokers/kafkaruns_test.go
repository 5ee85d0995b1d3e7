package brokers

import (
	"cmp"
	"context"
	"crypto/rand"
	"errors"
	"fmt"
	"slices"
	"strconv"
	"strings"
	"sync/atomic"
	"testing"

	"github.com/twmb/franz-go/pkg/kerr"
	"github.com/twmb/franz-go/pkg/kfake"
	"github.com/twmb/franz-go/pkg/kgo"
	"github.com/twmb/franz-go/pkg/kmsg"

	"github.com/capbus/gocap/integration/internal/harness"
	"github.com/capbus/gocap/internal/testkit/testenv"
	"github.com/capbus/gocap/transport"
	"github.com/capbus/gocap/transport/kafka"
)

const kafkaRunLength = 20

func kafkaRun(key string) []*transport.Message {
	msgs := make([]*transport.Message, kafkaRunLength)
	for i := range msgs {
		msgs[i] = newMessage("order.placed", strings.Repeat("x", 100))
		msgs[i].Headers[transport.HeaderKey], msgs[i].Headers["n"] = key, strconv.Itoa(i)
	}
	return msgs
}

// wantKafkaRuns reads a topic with one partition. It must have that many messages of each key, in
// order except for repeats.
func wantKafkaRuns(t *testing.T, tr adapter, cfg kafka.Config, want map[string]int) {
	t.Helper()
	send(t, tr, "order.placed", "end")
	client, next := kafkaClient(t, cfg.Brokers, kgo.ConsumeTopics(cfg.Prefix+"order.placed")), map[string]int{}
	for ended := false; !ended; {
		fetches := client.PollFetches(t.Context())
		harness.Must(t, fetches.Err())
		for _, r := range fetches.Records() {
			ended = ended || string(r.Value) == `"end"`
			for _, h := range r.Headers {
				if n, _ := strconv.Atoi(string(h.Value)); h.Key == "n" && n > next[string(r.Key)] {
					t.Fatalf("message %d of %s is stored before %d", n, r.Key, next[string(r.Key)])
				} else if h.Key == "n" && n == next[string(r.Key)] {
					next[string(r.Key)]++
				}
			}
		}
	}
	if fmt.Sprint(next) != fmt.Sprint(want) {
		t.Errorf("stored %v, want %v", next, want)
	}
}

// wantRunResults checks that the first n messages were stored, and no other.
func wantRunResults(t *testing.T, errs []error, n int, rejected bool) {
	t.Helper()
	for i, err := range errs {
		if (err == nil) != (i < n) || errors.Is(err, transport.ErrRejected) != (rejected && i == n) {
			t.Errorf("message %d: %v; want %d stored", i, err, n)
		}
	}
}

func TestKafkaRunStopsAtTheRejectedMessage(t *testing.T) {
	t.Parallel()
	testenv.Full(t)
	cfg, _ := kafkaConfig(t)
	cfg.Partitions, cfg.TopicConfigs = 1, map[string]string{"max.message.bytes": "2000"}
	cfg.Options = []kgo.Opt{kgo.DisableIdempotentWrite(), kgo.MaxProduceRequestsInflightPerBroker(5)}
	tr := closing(t, kafka.New(cfg))
	send(t, tr, "order.placed", "first")
	var large []byte
	for range 200 {
		large = append(large, rand.Text()...)
	}
	var runs atomic.Int32
	harness.Concurrently(3, 3, func(int) {
		n := int(runs.Add(1)) * 6
		bad := kafkaRun(fmt.Sprint("bad", n))
		bad[n].Body = large
		errs := tr.Send(t.Context(), append(bad, kafkaRun(fmt.Sprint("good", n))...))
		wantRunResults(t, errs[:kafkaRunLength], n, true)
		wantRunResults(t, errs[kafkaRunLength:], kafkaRunLength, false)
	})
	wantKafkaRuns(t, tr, cfg, map[string]int{"bad6": 6, "bad12": 12, "bad18": 18, "good6": 20, "good12": 20, "good18": 20})
}

// The run needs several batches, and the second fails.
func TestKafkaRunKeepsItsOrderThroughFailures(t *testing.T) {
	t.Parallel()
	testenv.Full(t)
	for _, fault := range []*kerr.Error{
		kerr.NotLeaderForPartition, kerr.NotEnoughReplicasAfterAppend, kerr.RequestTimedOut, kerr.UnknownTopicOrPartition,
		kerr.UnsupportedCompressionType, kerr.MessageTooLarge, kerr.TopicAuthorizationFailed, nil,
	} {
		t.Run(fmt.Sprintf("%.20v", fault), func(t *testing.T) {
			t.Parallel()
			cluster := startKafka(t, kfake.NumBrokers(2))
			cfg := kafka.Config{Brokers: cluster.ListenAddrs()[0], Partitions: 1, MaxMessageBytes: 2000}
			tr := closing(t, kafka.New(cfg))
			ctx, cancel := context.WithCancel(t.Context())
			defer cancel()
			var first atomic.Int32
			var requests []kmsg.Request // the simulator asks several times about each
			cluster.Fault(kfake.Fault{Keys: []kmsg.Key{kmsg.Produce}, Err: cmp.Or(fault, kerr.NotEnoughReplicas), Count: 1, When: func(request kmsg.Request) bool {
				if !slices.Contains(requests, request) {
					requests = append(requests, request)
				}
				n := len(requests)
				var batch kmsg.RecordBatch
				if n == 1 && batch.ReadFrom(request.(*kmsg.ProduceRequest).Topics[0].Partitions[0].Records) == nil {
					first.Store(batch.NumRecords)
				}
				if n == 2 && fault == nil {
					cancel()
				}
				return n == 2
			}})
			errs, want := tr.Send(ctx, kafkaRun("k")), kafkaRunLength
			if fault == nil || errors.Is(fault, kerr.TopicAuthorizationFailed) {
				want = int(first.Load())
			}
			if n := first.Load(); n < 2 || n == kafkaRunLength {
				t.Fatalf("the first batch has %d records", n)
			}
			wantRunResults(t, errs, want, false)
			cluster.ShufflePartitionLeaders()
			wantRunResults(t, tr.Send(t.Context(), kafkaRun("next")), kafkaRunLength, false)
			wantKafkaRuns(t, tr, cfg, map[string]int{"k": want, "next": kafkaRunLength})
		})
	}
}

// A key has the same partition with and without a run.
func TestKafkaRunUsesThePartitioner(t *testing.T) {
	t.Parallel()
	testenv.Full(t)
	for _, dotNet := range []bool{false, true} {
		cluster := startKafka(t)
		tr := closing(t, kafka.New(kafka.Config{Brokers: cluster.ListenAddrs()[0], DotNetCAP: dotNet}))
		for key := range 10 {
			run := kafkaRun(strconv.Itoa(key))
			harness.Must(t, errors.Join(append(tr.Send(t.Context(), run[:1]), tr.Send(t.Context(), run[1:])...)...))
			for p := range int32(6) {
				if n := cluster.PartitionInfo("order.placed", p).HighWatermark; n%kafkaRunLength != 0 {
					t.Fatalf("partition %d has %d records", p, n)
				}
			}
		}
	}
}

func TestKafkaRunAcrossPartitionsStopsAtAFailure(t *testing.T) {
	t.Parallel()
	testenv.Full(t)
	cluster := startKafka(t)
	tr := closing(t, kafka.New(kafka.Config{Brokers: cluster.ListenAddrs()[0], Options: []kgo.Opt{kgo.RecordPartitioner(kgo.RoundRobinPartitioner())}}))
	cluster.Fault(kfake.Fault{Keys: []kmsg.Key{kmsg.Produce}, Partitions: []int32{2}, Err: kerr.InvalidRecord, Count: -1})
	wantRunResults(t, tr.Send(t.Context(), kafkaRun("k")), 2, true)
	if n := cluster.PartitionInfo("order.placed", 3).HighWatermark; n != 0 {
		t.Errorf("%d records have passed the rejected one", n)
	}
}
