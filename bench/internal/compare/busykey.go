package compare

import (
	"context"
	"io"
	"time"

	"github.com/capbus/gocap/bench/internal/cli"
	"github.com/capbus/gocap/transport"
	"github.com/capbus/gocap/transport/nats"
	"github.com/capbus/gocap/transport/rabbitmq"
	"github.com/capbus/gocap/transport/redis"
)

// busyKey is keyRuns for one key, with the database and the broker behind a delay.
func busyKey(o options) []scenario {
	return []scenario{busyKeyOn("rabbitmq "+o.queue, distantRabbit), busyKeyOn("nats", distantNATS), busyKeyOn("redis", distantRedis)}
}

func busyKeyOn(name string, open opener) scenario {
	const n = 10_000
	over := func(keys, length int) setup {
		return func(ctx context.Context, s *site) (run func(context.Context) (measure, error), err error) {
			if s.o.postgres, err = s.delayed(s.o.postgres, "5432", roundTrip); err != nil {
				return nil, err
			}
			return keyRunsOver(keys, length, 10*time.Millisecond, open)(ctx, s)
		}
	}
	return scenario{stage: "busy key, 2 ms round trip", storage: "postgres", transport: name, workers: 1, baseline: "no key", variants: []variant{
		{"no key", n, over(0, 100)}, {"1 key, KeyRun 100", n, over(1, 100)}, {"1 key, KeyRun 500", n, over(1, 500)},
	}}
}

func distantRabbit(_ context.Context, s *site) (_ transport.Transport, err error) {
	s.removeQueue(s.groupQueue(), s.name)
	cfg := s.rabbitConfig()
	cfg.UnlimitedQuorumQueues = cfg.Queue == rabbitmq.Quorum
	cfg.URL, err = s.delayed(cfg.URL, "5672", roundTrip)
	tr := rabbitmq.New(cfg)
	s.closeLater(tr)
	return tr, err
}

func distantNATS(_ context.Context, s *site) (transport.Transport, error) {
	url, err := s.startNATS()
	if err != nil {
		return nil, err
	}
	url, err = s.delayed(url, "4222", roundTrip)
	tr := nats.New(nats.Config{URL: url, AllowLoss: true, AllowAtomic: true})
	s.closeLater(tr)
	return tr, err
}

func distantRedis(ctx context.Context, s *site) (transport.Transport, error) {
	near, err := openRedis(ctx, s) // it deletes the keys at the end
	if err != nil {
		return nil, err
	}
	s.closeLater(near.gocap.(io.Closer))
	url, err := s.delayed(cli.Redis(), "6379", roundTrip)
	tr := redis.New(redis.Config{URL: url, Prefix: s.name + ":"})
	s.closeLater(tr)
	return tr, err
}
