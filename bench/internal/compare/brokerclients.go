package compare

import (
	"context"
	"encoding/json"
	"errors"
	"strings"
	"sync"
	"time"

	"github.com/IBM/sarama"
	"github.com/ThreeDotsLabs/watermill"
	wmkafka "github.com/ThreeDotsLabs/watermill-kafka/v3/pkg/kafka"
	wmnats "github.com/ThreeDotsLabs/watermill-nats/v2/pkg/nats"
	"github.com/ThreeDotsLabs/watermill-redisstream/pkg/redisstream"
	"github.com/ThreeDotsLabs/watermill/message"
	"github.com/nats-io/nats-server/v2/server"
	natsgo "github.com/nats-io/nats.go"
	"github.com/nats-io/nats.go/jetstream"
	goredis "github.com/redis/go-redis/v9"
	"github.com/twmb/franz-go/pkg/kadm"
	"github.com/twmb/franz-go/pkg/kgo"

	"github.com/capbus/gocap/bench/internal/cli"
	"github.com/capbus/gocap/transport/kafka"
	"github.com/capbus/gocap/transport/nats"
	"github.com/capbus/gocap/transport/redis"
)

func openKafka(ctx context.Context, s *site) (b logBroker, _ error) {
	addrs, prefix := strings.Split(cli.Kafka(), ","), s.name+"."
	name := prefix + topic
	client, err := kgo.NewClient(kgo.SeedBrokers(addrs...), kgo.ProducerLinger(0), kgo.ConsumerGroup(prefix+"raw"), kgo.AutoCommitMarks())
	if err != nil {
		return b, err
	}
	admin := kadm.NewClient(client)
	s.later(func(ctx context.Context) error {
		defer client.Close()
		_, err := admin.DeleteTopic(ctx, name)
		return err
	})
	if _, err := admin.CreateTopic(ctx, 6, -1, nil, name); err != nil {
		return b, err
	}
	// New partitions refuse records for a moment, and clients then back off.
	for ends, err := admin.ListEndOffsets(ctx, name); err != nil || ends.Error() != nil; ends, err = admin.ListEndOffsets(ctx, name) {
		if ctx.Err() != nil {
			return b, ctx.Err()
		}
		time.Sleep(20 * time.Millisecond)
	}
	b.gocap = kafka.New(kafka.Config{Brokers: cli.Kafka(), Prefix: prefix, AllowLoss: true}) // all clients get the broker's defaults
	b.watermillTopic = name
	b.send = func(ctx context.Context, lines []line) func() error {
		var result kgo.FirstErrPromise
		for _, l := range lines {
			r := &kgo.Record{Topic: name, Value: l.body, Headers: make([]kgo.RecordHeader, 0, len(l.headers))}
			for name, value := range l.headers {
				r.Headers = append(r.Headers, kgo.RecordHeader{Key: name, Value: []byte(value)})
			}
			client.Produce(ctx, r, result.Promise())
		}
		return result.Err
	}
	join := sync.OnceFunc(func() { client.AddConsumeTopics(name) })
	b.receive = func(ctx context.Context, limit int) ([]line, func() error, error) {
		join()
		fetches := client.PollRecords(ctx, limit)
		records := fetches.Records()
		lines := make([]line, len(records))
		for i, r := range records {
			lines[i] = line{headers: map[string]string{}, body: r.Value}
			for _, h := range r.Headers {
				lines[i].headers[h.Key] = string(h.Value)
			}
		}
		return lines, func() error { client.MarkCommitRecords(records...); return nil }, fetches.Err()
	}
	b.publisher = func() (message.Publisher, error) {
		cfg := wmkafka.DefaultSaramaSyncPublisherConfig()
		cfg.Version = sarama.V2_8_0_0
		cfg.Producer.RequiredAcks = sarama.WaitForAll
		return wmkafka.NewPublisher(wmkafka.PublisherConfig{Brokers: addrs, Marshaler: wmkafka.DefaultMarshaler{}, OverwriteSaramaConfig: cfg}, watermill.NopLogger{})
	}
	b.subscriber = func() (message.Subscriber, error) {
		cfg := wmkafka.DefaultSaramaSubscriberConfig()
		cfg.Version = sarama.V2_8_0_0
		cfg.Consumer.Offsets.Initial = sarama.OffsetOldest
		return wmkafka.NewSubscriber(wmkafka.SubscriberConfig{
			Brokers: addrs, Unmarshaler: wmkafka.DefaultMarshaler{}, OverwriteSaramaConfig: cfg, ConsumerGroup: prefix + "watermill",
		}, watermill.NopLogger{})
	}
	return b, nil
}

func (s *site) startNATS() (url string, _ error) {
	dir, err := s.folder()
	if err != nil {
		return "", err
	}
	node, err := server.NewServer(&server.Options{Host: "127.0.0.1", Port: server.RANDOM_PORT, JetStream: true, StoreDir: dir, NoSigs: true})
	if err != nil {
		return "", err
	}
	node.Start()
	s.later(func(context.Context) error { node.Shutdown(); node.WaitForShutdown(); return nil })
	if !node.ReadyForConnections(time.Minute) {
		return "", errors.New("the NATS server did not start")
	}
	return node.ClientURL(), nil
}

func openNATS(ctx context.Context, s *site) (b logBroker, _ error) {
	const subject = "gocap." + topic
	url, err := s.startNATS()
	if err != nil {
		return b, err
	}
	conn, err := natsgo.Connect(url)
	if err != nil {
		return b, err
	}
	s.later(func(context.Context) error { conn.Close(); return nil })
	js, err := jetstream.New(conn)
	b.gocap = nats.New(nats.Config{URL: url, AllowLoss: true})
	b.watermillTopic = subject
	b.send = func(_ context.Context, lines []line) func() error {
		futures := make([]jetstream.PubAckFuture, len(lines))
		for i, l := range lines {
			msg := &natsgo.Msg{Subject: subject, Data: l.body, Header: natsgo.Header{}}
			for name, value := range l.headers {
				msg.Header.Set(name, value)
			}
			var err error
			if futures[i], err = js.PublishMsgAsync(msg); err != nil {
				return func() error { return err }
			}
		}
		return func() error {
			for _, future := range futures {
				select {
				case <-future.Ok():
				case err := <-future.Err():
					return err
				}
			}
			return nil
		}
	}
	join := sync.OnceValues(func() (jetstream.Consumer, error) {
		return js.CreateConsumer(ctx, "gocap", jetstream.ConsumerConfig{Durable: "raw", FilterSubject: subject, MaxAckPending: -1})
	})
	b.receive = func(_ context.Context, limit int) (lines []line, _ func() error, _ error) {
		consumer, err := join()
		if err != nil {
			return nil, nil, err
		}
		pull, err := consumer.Fetch(limit)
		if err != nil {
			return nil, nil, err
		}
		var msgs []jetstream.Msg
		for msg := range pull.Messages() {
			l := line{headers: map[string]string{}, body: msg.Data()}
			for name, values := range msg.Headers() {
				l.headers[name] = values[0]
			}
			lines = append(lines, l)
			msgs = append(msgs, msg)
		}
		return lines, func() (err error) {
			for _, msg := range msgs {
				err = errors.Join(err, msg.Ack())
			}
			return err
		}, pull.Error()
	}
	b.publisher = func() (message.Publisher, error) {
		return wmnats.NewPublisher(wmnats.PublisherConfig{URL: url}, watermill.NopLogger{})
	}
	b.subscriber = func() (message.Subscriber, error) {
		return wmnats.NewSubscriber(wmnats.SubscriberConfig{URL: url, JetStream: wmnats.JetStreamConfig{
			DurablePrefix: "watermill", SubscribeOptions: []natsgo.SubOpt{natsgo.ManualAck(), natsgo.AckExplicit()},
		}}, watermill.NopLogger{})
	}
	return b, err
}

func openRedis(_ context.Context, s *site) (b logBroker, _ error) {
	url, prefix := cli.Redis(), s.name+":"
	opts, err := goredis.ParseURL(url)
	if err != nil {
		return b, err
	}
	client, stream := goredis.NewClient(opts), prefix+topic
	s.closeLater(client)
	s.later(func(ctx context.Context) error { return client.Del(ctx, client.Keys(ctx, prefix+"*").Val()...).Err() })
	b.gocap = redis.New(redis.Config{URL: url, Prefix: prefix})
	b.watermillTopic = stream
	b.send = func(ctx context.Context, lines []line) func() error {
		_, err := client.Pipelined(ctx, func(pipe goredis.Pipeliner) error {
			for _, l := range lines {
				headers, err := json.Marshal(l.headers)
				if err != nil {
					return err
				}
				pipe.XAdd(ctx, &goredis.XAddArgs{Stream: stream, Values: []any{"headers", headers, "data", l.body}})
			}
			return nil
		})
		return func() error { return err }
	}
	b.receive = func(ctx context.Context, limit int) (lines []line, _ func() error, _ error) {
		read, err := client.XReadGroup(ctx, &goredis.XReadGroupArgs{Group: s.groupQueue(), Consumer: "raw", Streams: []string{stream, ">"}, Count: int64(limit)}).Result()
		if err != nil {
			return nil, nil, err
		}
		var ids []string
		for _, entry := range read[0].Messages {
			l := line{body: []byte(entry.Values["data"].(string))}
			err = errors.Join(err, json.Unmarshal([]byte(entry.Values["headers"].(string)), &l.headers))
			lines = append(lines, l)
			ids = append(ids, entry.ID)
		}
		return lines, func() error { return client.XAck(ctx, stream, s.groupQueue(), ids...).Err() }, err
	}
	b.publisher = func() (message.Publisher, error) {
		return redisstream.NewPublisher(redisstream.PublisherConfig{Client: goredis.NewClient(opts)}, watermill.NopLogger{})
	}
	b.subscriber = func() (message.Subscriber, error) {
		return redisstream.NewSubscriber(redisstream.SubscriberConfig{Client: goredis.NewClient(opts), ConsumerGroup: "watermill"}, watermill.NopLogger{})
	}
	return b, nil
}
