package brokers

import (
	"context"
	"errors"
	"fmt"
	"slices"
	"strings"
	"testing"
	"time"

	"github.com/nats-io/nats-server/v2/server"
	"github.com/nats-io/nats.go/jetstream"

	"github.com/capbus/gocap/cap"
	"github.com/capbus/gocap/integration/internal/harness"
	"github.com/capbus/gocap/internal/testkit/testenv"
	"github.com/capbus/gocap/internal/testkit/testwait"
	"github.com/capbus/gocap/subscribe"
	"github.com/capbus/gocap/transport"
	"github.com/capbus/gocap/transport/nats"
)

type natsCluster []*server.Server

func startNATSCluster(t *testing.T, changes ...func(*server.Options)) (nodes natsCluster) {
	t.Helper()
	testenv.Full(t)
	ports := []int{testenv.FreePort(t), testenv.FreePort(t), testenv.FreePort(t)}
	routes := fmt.Sprintf("nats://127.0.0.1:%d,nats://127.0.0.1:%d,nats://127.0.0.1:%d", ports[0], ports[1], ports[2])
	for _, port := range ports {
		nodes = append(nodes, startNATS(t, func(o *server.Options) {
			o.ServerName, o.Routes = fmt.Sprint("node", port), server.RoutesFromStr(routes)
			o.Cluster = server.ClusterOpts{Name: "test", Host: "127.0.0.1", Port: port}
			for _, change := range changes {
				change(o)
			}
		}))
	}
	testwait.Eventually(t, "the cluster has formed", func() bool {
		return slices.ContainsFunc(nodes, func(s *server.Server) bool { return len(s.JetStreamClusterPeers()) == len(nodes) })
	})
	return nodes
}

func (c natsCluster) url() string {
	var urls []string
	for _, node := range c {
		urls = append(urls, node.ClientURL())
	}
	return strings.Join(urls, ",")
}

func (c natsCluster) leader(t *testing.T, stream string) *server.Server {
	t.Helper()
	i := -1
	testwait.Eventually(t, stream+" has a leader", func() bool {
		i = slices.IndexFunc(c, func(s *server.Server) bool { return s.JetStreamIsStreamLeader(server.DEFAULT_GLOBAL_ACCOUNT, stream) })
		return i >= 0
	})
	return c[i]
}

func (c natsCluster) stepDown(t *testing.T, stream string) {
	t.Helper()
	testwait.Eventually(t, "the leader steps down", func() bool {
		return c.leader(t, stream).JetStreamStepdownStream(server.DEFAULT_GLOBAL_ACCOUNT, stream) == nil
	})
}

// succeed repeats a request that a new cluster may not be ready for.
func succeed[T any](t *testing.T, request func() (T, error)) (result T) {
	t.Helper()
	testwait.Eventually(t, "the cluster accepts a request", func() bool {
		var err error
		result, err = request()
		return err == nil
	})
	return result
}

func TestNATSClusterFailover(t *testing.T) {
	t.Parallel()
	testenv.Full(t)
	nodes := startNATSCluster(t)
	tr := closing(t, nats.New(nats.Config{URL: nodes.url(), Replicas: 3}))
	bus, seen := listen(t, tr, "order.placed", subscribe.Ordered())
	var want []string
	for i := range 200 {
		want = append(want, fmt.Sprint(i))
		harness.Must(t, bus.Publish(t.Context(), cap.NoTx, "order.placed", want[i], cap.WithKey("k")))
	}
	seen.Wait(t, 1)
	leader := slices.IndexFunc(nodes, func(s *server.Server) bool { return s.JetStreamIsStreamLeader(server.DEFAULT_GLOBAL_ACCOUNT, "gocap") })
	nodes[max(leader, 0)].Shutdown()
	seen.WaitFor(t, want)
	if losses := tr.Audit(t.Context()).Losses; !slices.Equal(seen.Entries(), want) || len(losses) > 0 {
		t.Errorf("handled %q, with the losses %q", seen.Entries(), losses)
	}
}

func TestNATSStreamWithoutLeaderIsAnOutage(t *testing.T) {
	t.Parallel()
	nodes := startNATSCluster(t)
	js := natsClient(t, nodes.url())
	succeed(t, func() (jetstream.Stream, error) {
		return js.CreateStream(t.Context(), jetstream.StreamConfig{Name: "user", Subjects: []string{"user.>"}})
	})
	tr := closing(t, nats.New(nats.Config{URL: nodes.url(), Stream: "order", Subjects: []string{"order.>"}, Replicas: 3}))
	send(t, tr, "order.placed", "first")
	wantOutage := func(topic string) error {
		err := tr.Send(t.Context(), []*transport.Message{newMessage(topic, "")})[0]
		if errors.Is(err, transport.ErrUnroutable) {
			t.Fatalf("Send returned %v", err)
		}
		return err
	}
	for range 3 {
		nodes.stepDown(t, "order")
		for range 50 {
			_ = wantOutage("order.placed")
		}
	}
	nodes.leader(t, "user").Shutdown()
	testwait.Eventually(t, "the other stream is served", func() bool { return wantOutage("order.placed") == nil })
	if wantOutage("user.created") == nil {
		t.Error("a stream without a node confirmed a message")
	}
	if losses := tr.Audit(t.Context()).Losses; len(losses) > 0 {
		t.Errorf("reported %q", losses)
	}
}

func TestNATSKeepsMessagesOfUnreachableConsumer(t *testing.T) {
	t.Parallel()
	nodes := startNATSCluster(t)
	js := natsClient(t, nodes.url())
	var log harness.Journal
	tr := closing(t, nats.New(nats.Config{URL: nodes.url(), Replicas: 3, Retention: time.Millisecond, RefreshInterval: refresh, Logger: journalLogger(&log)}))
	send(t, tr, "order.placed", "a", "b", "c")
	foreign := succeed(t, func() (jetstream.Consumer, error) {
		return js.CreateConsumer(t.Context(), "gocap", jetstream.ConsumerConfig{Durable: "foreign", Replicas: 1})
	})
	_, seen := listen(t, tr, "order.placed")
	seen.Wait(t, 3)
	nodes[slices.IndexFunc(nodes, func(s *server.Server) bool { return s.Name() == foreign.CachedInfo().Cluster.Leader })].Shutdown()
	testwait.Eventually(t, "trimming refuses", func() bool { return mentions(log.Entries(), "foreign did not report") })
	if n := succeed(t, func() (jetstream.Stream, error) { return js.Stream(t.Context(), "gocap") }).CachedInfo().State.Msgs; n != 3 {
		t.Errorf("the stream has %d messages, want 3", n)
	}
}

func TestNATSFullClusterNamesRemedyAndKeepsMessages(t *testing.T) {
	t.Parallel()
	var started []*server.Options
	nodes := startNATSCluster(t, func(o *server.Options) {
		o.JetStreamMaxStore, o.Port = 200_000, testenv.FreePort(t)
		started = append(started, o.Clone())
	})
	tr := closing(t, nats.New(nats.Config{URL: nodes.url(), Replicas: 3}))
	want := []string{"first"}
	send(t, tr, "order.placed", want...)
	declare(t, tr, "g", "order.placed")
	bus := harness.Start(t, newBus(t, tr))
	testwait.Eventually(t, "Health names the limit", func() bool {
		ctx, cancel := context.WithTimeout(t.Context(), time.Second)
		defer cancel()
		text := fmt.Sprint(len(want), strings.Repeat(".", 20_000))
		if tr.Send(ctx, []*transport.Message{newMessage("order.placed", text)})[0] == nil {
			want = append(want, text)
			return false
		}
		return mentions(bus.Health(t.Context()).Reasons, "max_file_store: raise it")
	})
	for i, node := range nodes {
		node.Shutdown()
		node.WaitForShutdown()
		startNATS(t, func(o *server.Options) { *o = *started[i]; o.JetStreamMaxStore = 10 << 20 })
	}
	bus, seen := listen(t, tr, "order.placed")
	seen.WaitFor(t, want)
	wantHealthy(t, bus)
}

func TestNATSStateIsAsDurableAsStream(t *testing.T) {
	t.Parallel()
	for name, oldBucket := range map[string]bool{"new bucket": false, "bucket with one replica": true} {
		t.Run(name, func(t *testing.T) {
			t.Parallel()
			nodes := startNATSCluster(t)
			js := natsClient(t, nodes.url())
			succeed(t, func() (jetstream.Stream, error) {
				return js.CreateStream(t.Context(), jetstream.StreamConfig{Name: "gocap", Subjects: []string{"gocap.>"}, Replicas: 3})
			})
			if oldBucket {
				succeed(t, func() (jetstream.KeyValue, error) {
					return js.CreateKeyValue(t.Context(), jetstream.KeyValueConfig{Bucket: "gocap_groups"})
				})
			}
			tr := closing(t, nats.New(nats.Config{URL: nodes.url(), AckWait: lease}))
			bus, seen := listen(t, tr, "order.placed", subscribe.Ordered())
			send(t, tr, "order.placed", "before")
			seen.Wait(t, 1)
			wantNote(t, bus, "max_file_store")
			testwait.Eventually(t, "the bucket has three current replicas", func() bool {
				bucket, err := js.Stream(t.Context(), "KV_gocap_groups")
				if err != nil {
					return false
				}
				peers := bucket.CachedInfo().Cluster.Replicas
				return len(peers) == 2 && peers[0].Current && peers[1].Current
			})
			nodes.leader(t, "KV_gocap_groups").Shutdown()
			send(t, tr, "order.placed", "after")
			seen.WaitFor(t, []string{"before", "after"})
			wantHealthy(t, bus)
		})
	}
}
