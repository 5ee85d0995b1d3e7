package layouts

import (
	"context"
	"errors"
	"slices"
	"strings"

	goredis "github.com/redis/go-redis/v9"
	"github.com/twmb/franz-go/pkg/kadm"
	"github.com/twmb/franz-go/pkg/kgo"

	"github.com/capbus/gocap/bench/internal/cli"
	"github.com/capbus/gocap/transport"
	"github.com/capbus/gocap/transport/kafka"
	"github.com/capbus/gocap/transport/redis"
)

type closable interface {
	transport.Transport
	Close() error
}

// A broker opens transports with default settings under a prefix. shared is empty for separate topics.
type broker struct {
	name   string
	open   func(prefix, shared string) closable
	remove func(ctx context.Context, prefix string) error
}

func brokers() []broker {
	return []broker{{
		name: "kafka",
		open: func(prefix, shared string) closable {
			return kafka.New(kafka.Config{Brokers: cli.Kafka(), Prefix: prefix, Topic: shared})
		},
		remove: removeFromKafka,
	}, {
		name: "redis",
		open: func(prefix, shared string) closable {
			return redis.New(redis.Config{URL: cli.Redis(), Prefix: prefix, Stream: shared})
		},
		remove: removeFromRedis,
	}}
}

func removeFromKafka(ctx context.Context, prefix string) error {
	client, err := kgo.NewClient(kgo.SeedBrokers(strings.Split(cli.Kafka(), ",")...))
	if err != nil {
		return err
	}
	defer client.Close()
	admin := kadm.NewClient(client)
	topics, err := admin.ListTopics(ctx)
	if err != nil {
		return err
	}
	_, err = admin.DeleteTopics(ctx, slices.DeleteFunc(topics.Names(), func(name string) bool { return !strings.HasPrefix(name, prefix) })...)
	return err
}

func removeFromRedis(ctx context.Context, prefix string) error {
	opts, err := goredis.ParseURL(cli.Redis())
	if err != nil {
		return err
	}
	client := goredis.NewClient(opts)
	keys, err := client.Keys(ctx, prefix+"*").Result()
	if len(keys) > 0 {
		err = client.Del(ctx, keys...).Err()
	}
	return errors.Join(err, client.Close())
}
