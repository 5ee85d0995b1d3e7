package compare

import (
	"context"
	"encoding/json"
	"io"
	"time"

	"github.com/capbus/gocap/cap"
	"github.com/capbus/gocap/subscribe"
	"github.com/capbus/gocap/transport"
)

func runsOnRabbit(o options) []scenario {
	return keyRuns("rabbitmq "+o.queue, 1, 50*time.Millisecond, func(_ context.Context, s *site) (transport.Transport, error) {
		s.removeQueue(s.groupQueue(), s.name)
		return s.rabbit(), nil
	})
}

func runsOnKafka(options) []scenario {
	return keyRuns("kafka", 4, 10*time.Millisecond, func(ctx context.Context, s *site) (transport.Transport, error) {
		b, err := openKafka(ctx, s)
		if err == nil {
			s.closeLater(b.gocap.(io.Closer))
		}
		return b.gocap, err
	})
}

// keyRuns is orderedKeys with runs and a batch handler. A first message is not measured, because
// it waits for the receiver to join. longer multiplies the messages of few keys, and wait is that of a batch.
func keyRuns(name string, longer int, wait time.Duration, open opener) []scenario {
	over := func(keys int) setup { return keyRunsOver(keys, 100, wait, open) }
	return []scenario{{stage: "runs of a key", storage: "postgres", transport: name, workers: 1, baseline: "no key", variants: []variant{
		{"no key", 20_000, over(0)}, {"1 key", 2000 * longer, over(1)}, {"10 keys", 5000 * longer, over(10)}, {"1,000 keys", 20_000, over(1000)},
	}}}
}

type opener func(context.Context, *site) (transport.Transport, error)

// keyRunsOver uses length for both KeyRun and the batches.
func keyRunsOver(keys, length int, wait time.Duration, open opener) setup {
	return func(ctx context.Context, s *site) (func(context.Context) (measure, error), error) {
		store, _, err := s.store(ctx)
		if err != nil {
			return nil, err
		}
		tr, err := open(ctx, s)
		if err != nil {
			return nil, err
		}
		first, t := newTally(1), newTally(1+s.messages)
		o := busOptions(store, tr, subscribe.ToBatch(topic, func(_ context.Context, list []json.RawMessage) error {
			first.add(len(list))
			t.add(len(list))
			return nil
		}, subscribe.Ordered(), subscribe.Batch(length, wait)))
		o.DefaultGroupName = s.group()
		o.KeyRun = length
		svc := &service{site: s, tables: store}
		if svc.bus, err = s.start(ctx, o); err != nil {
			return nil, err
		}
		if err := svc.bus.Publish(ctx, cap.NoTx, topic, 0); err != nil {
			return nil, err
		}
		return func(ctx context.Context) (measure, error) { return svc.throughput(ctx, t, keys, topic) }, first.wait(ctx)
	}
}
