package torture

import (
	"cmp"
	"context"
	"net"
	"strings"
	"sync"
	"testing"
	"time"

	"github.com/nats-io/nats-server/v2/server"
	natsgo "github.com/nats-io/nats.go"
	"github.com/nats-io/nats.go/jetstream"
	goredis "github.com/redis/go-redis/v9"
	"github.com/twmb/franz-go/pkg/kgo"

	"github.com/capbus/gocap/internal/testkit/testenv"
	"github.com/capbus/gocap/transport"
	"github.com/capbus/gocap/transport/kafka"
	"github.com/capbus/gocap/transport/nats"
	"github.com/capbus/gocap/transport/redis"
)

// logBrokers are Kafka, NATS and Redis. Each run has a server of its own. The retention is
// short, so that trimming is tested too.
func logBrokers() []broker {
	const takeover, refresh, retention = 2 * time.Second, 500 * time.Millisecond, time.Second
	return []broker{{
		name: "kafka", own: startKafka, listen: listenKafka, shared: true,
		server: func(tb testing.TB) string { tb.Helper(); return startKafka(tb).DSN },
		open: func(addr, via string) (transport.Transport, func() error, error) {
			// Each kill delays a rebalance by the session timeout, and the next follows within a second.
			tr := kafka.New(kafka.Config{Brokers: hostOfURL(addr), SessionTimeout: time.Second, Options: []kgo.Opt{kgo.Dialer(detour(via).dial)}})
			return tr, tr.Close, nil
		},
	}, {
		name: "nats", server: startNATS, listen: listenNATS, shared: true,
		open: func(addr, via string) (transport.Transport, func() error, error) {
			tr := nats.New(nats.Config{
				URL: addr, AckWait: takeover, RefreshInterval: refresh, Retention: retention, AllowLoss: true,
				Options: []natsgo.Option{natsgo.SetCustomDialer(detour(via))},
			})
			return tr, tr.Close, nil
		},
	}, {
		name: "redis", own: testenv.StartRedis, listen: listenRedis, shared: true,
		server: func(tb testing.TB) string { tb.Helper(); return testenv.StartRedis(tb).DSN },
		open: func(addr, via string) (transport.Transport, func() error, error) {
			tr := redis.New(redis.Config{
				Lease: takeover, RefreshInterval: refresh, Retention: retention,
				Options: &goredis.UniversalOptions{Addrs: []string{hostOfURL(addr)}, Dialer: detour(via).dial},
			})
			return tr, tr.Close, nil
		},
	}}
}

// detour is the address of a proxy that is dialled in place of the broker.
type detour string

func (d detour) Dial(network, addr string) (net.Conn, error) {
	return d.dial(context.Background(), network, addr)
}

func (d detour) dial(ctx context.Context, network, _ string) (net.Conn, error) {
	return (&net.Dialer{Timeout: 5 * time.Second}).DialContext(ctx, network, string(d))
}

// startKafka returns a node whose DSN is a URL, like those of the other brokers.
func startKafka(tb testing.TB, settings ...string) *testenv.Server {
	tb.Helper()
	s := testenv.StartKafka(tb, settings...)
	s.DSN = "kafka://" + s.Addr
	return s
}

func startNATS(tb testing.TB) string {
	tb.Helper()
	s, err := server.NewServer(&server.Options{Host: "127.0.0.1", Port: server.RANDOM_PORT, JetStream: true, StoreDir: tb.TempDir(), NoSigs: true})
	must(tb, err)
	s.Start()
	tb.Cleanup(func() { s.Shutdown(); s.WaitForShutdown() })
	if !s.ReadyForConnections(patience) {
		tb.Fatal("the NATS server did not start")
	}
	return s.ClientURL()
}

// pollRaw calls read repeatedly until the test ends.
func pollRaw(tb testing.TB, read func(*raw)) *raw {
	tb.Helper()
	r := &raw{seen: map[string]int{}}
	var reading sync.WaitGroup
	reading.Go(func() {
		for ; tb.Context().Err() == nil; time.Sleep(100 * time.Millisecond) {
			read(r)
		}
	})
	tb.Cleanup(reading.Wait)
	return r
}

func listenKafka(tb testing.TB, addr, version string) *raw {
	tb.Helper()
	client, err := kgo.NewClient(kgo.SeedBrokers(hostOfURL(addr)), kgo.ConsumeRegex(), kgo.ConsumeTopics(version), kgo.MetadataMaxAge(5*time.Second))
	must(tb, err)
	tb.Cleanup(client.Close)
	return pollRaw(tb, func(r *raw) {
		for record := range client.PollFetches(tb.Context()).RecordsAll() {
			r.note(strings.TrimPrefix(record.Topic, "gocap--."+version+"."), record.Value, false)
		}
	})
}

func listenNATS(tb testing.TB, addr, version string) *raw {
	tb.Helper()
	tr := nats.New(nats.Config{URL: addr, AllowLoss: true})
	must(tb, tr.ForVersion(version).Check(tb.Context())) // creates the stream
	must(tb, tr.Close())
	conn, err := natsgo.Connect(addr)
	must(tb, err)
	tb.Cleanup(conn.Close)
	js, err := jetstream.New(conn)
	must(tb, err)
	consumer, err := js.CreateConsumer(tb.Context(), "gocap_"+version, jetstream.ConsumerConfig{Durable: "raw"})
	must(tb, err)
	return pollRaw(tb, func(r *raw) {
		if batch, err := consumer.FetchNoWait(500); err == nil {
			for msg := range batch.Messages() {
				r.note(msg.Headers().Get(transport.HeaderTopic), msg.Data(), false)
				_ = msg.Ack()
			}
		}
	})
}

// listenRedis reads from a cursor, which survives a restart. Its group only holds back trimming.
func listenRedis(tb testing.TB, addr, version string) *raw {
	tb.Helper()
	ctx, client := tb.Context(), goredis.NewClient(&goredis.Options{Addr: hostOfURL(addr)})
	tb.Cleanup(func() { _ = client.Close() })
	tr := redis.New(redis.Config{URL: addr})
	must(tb, tr.ForVersion(version).(transport.Declarer).Declare(ctx, transport.Source{Group: "raw", Topics: []string{"#"}}))
	must(tb, tr.Close())
	cursors := map[string]string{}
	return pollRaw(tb, func(r *raw) {
		for _, topic := range client.SMembers(ctx, version+":gocap:topics").Val() {
			stream := version + ":" + topic
			entries := client.XRange(ctx, stream, "("+cmp.Or(cursors[topic], "0"), "+").Val()
			for _, entry := range entries {
				r.note(topic, []byte(entry.Values["data"].(string)), false)
				cursors[topic] = entry.ID
			}
			if len(entries) > 0 {
				client.XGroupSetID(ctx, stream, "raw", cursors[topic])
			}
		}
	})
}
