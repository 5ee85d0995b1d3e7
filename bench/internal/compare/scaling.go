package compare

import (
	"context"
	"encoding/json"
	"fmt"
	"runtime"
	"runtime/metrics"
	"slices"
	"strconv"
	"sync"
	"sync/atomic"
	"time"

	"gorm.io/gorm"
	"gorm.io/gorm/logger"

	"github.com/capbus/gocap/cap"
	"github.com/capbus/gocap/storage/gormstore"
	"github.com/capbus/gocap/storage/postgres"
	"github.com/capbus/gocap/subscribe"
)

// service is a set of instances in this process. They share their tables, a connection
// pool and an exchange, and each has its own connections to the broker.
type service struct {
	*site

	tables *gormstore.Store
	bus    *cap.Bus // the instance that publishes

	adjust func(*cap.Options) // changes the options of each instance; may be nil
}

// workload makes a variant of a function that starts its own instances.
func workload(run func(ctx context.Context, s *service) (measure, error)) setup {
	return func(ctx context.Context, s *site) (func(context.Context) (measure, error), error) {
		store, _, err := s.store(ctx)
		s.removeQueue(s.groupQueue(), s.name)
		return func(ctx context.Context) (measure, error) { return run(ctx, &service{site: s, tables: store}) }, err
	}
}

func (s *service) addInstances(ctx context.Context, n int, subs ...subscribe.Subscription) (err error) {
	for range n {
		o := busOptions(s.tables, s.rabbit(), subs...)
		o.DefaultGroupName = s.group()
		if s.adjust != nil {
			s.adjust(&o)
		}
		if s.bus, err = s.start(ctx, o); err != nil {
			return err
		}
	}
	return nil
}

// publish publishes the variant's messages in batches, over the given number of keys.
func (s *service) publish(ctx context.Context, keys int, topics ...string) error {
	body := json.RawMessage(s.body())
	for first := 0; first < s.messages; first += batch {
		msgs := make([]cap.Outgoing, min(batch, s.messages-first))
		for i := range msgs {
			msgs[i] = cap.Outgoing{Topic: topics[(first+i)%len(topics)], Msg: body}
			if keys > 0 {
				msgs[i].Opts = []cap.PublishOption{cap.WithKey(strconv.Itoa((first + i) % keys))}
			}

		}
		if err := s.bus.PublishMany(ctx, cap.NoTx, msgs...); err != nil {
			return err
		}
	}
	return nil
}

// throughput measures from the first publish until t has counted all messages.
func (s *service) throughput(ctx context.Context, t *tally, keys int, topics ...string) (measure, error) {
	return timed(s.messages, func() error {
		if err := s.publish(ctx, keys, topics...); err != nil {
			return err
		}
		return t.wait(ctx)
	})
}

// scaled shortens a period for a smoke run.
func (s *site) scaled(d time.Duration) time.Duration { return time.Duration(float64(d) * s.o.scale) }

// sleeping returns a handler that takes d and then counts the message.
func sleeping(d time.Duration, t *tally) func(context.Context, json.RawMessage) error {
	return func(context.Context, json.RawMessage) error {
		time.Sleep(d)
		t.add(1)
		return nil
	}
}

// onRabbit returns a scenario whose ratios are to its first variant.
func onRabbit(o options, stage string, runs int, variants ...variant) []scenario {
	return []scenario{{
		stage: stage, storage: "postgres", transport: "rabbitmq " + o.queue, workers: 1, most: runs, baseline: variants[0].name, variants: variants,
	}}
}

func orderedInstances(o options) []scenario {
	with := func(instances int) setup {
		return workload(func(ctx context.Context, s *service) (measure, error) {
			t := newTally(s.messages)
			sub := subscribe.To(topic, sleeping(20*time.Millisecond, t), subscribe.Ordered(), subscribe.Concurrency(4))
			if err := s.addInstances(ctx, instances, sub); err != nil {
				return measure{}, err
			}
			return s.throughput(ctx, t, 500, topic)
		})
	}
	return onRabbit(o, "ordered, 20 ms handler", 1, variant{"1 instance", 1500, with(1)}, variant{"4 instances", 6000, with(4)})
}

// scaleOut measures the second and third second after instances were added.
func scaleOut(o options) []scenario {
	adding := func(instances int, handler, keepOnlyIDs time.Duration) setup {
		return workload(func(ctx context.Context, s *service) (measure, error) {
			t := newTally(s.messages)
			s.adjust = func(o *cap.Options) { o.KeepOnlyIDsFor = keepOnlyIDs }
			sub := subscribe.To(topic, sleeping(handler, t), subscribe.Concurrency(4))
			if err := s.addInstances(ctx, 1, sub); err != nil {
				return measure{}, err
			}
			if err := s.publish(ctx, 0, topic); err != nil {
				return measure{}, err
			}
			time.Sleep(s.scaled(time.Second))
			begun := time.Now()
			if err := s.addInstances(ctx, instances, sub); err != nil {
				return measure{}, err
			}
			time.Sleep(s.scaled(time.Second) - time.Since(begun))
			left, period := t.left.Load(), s.scaled(2*time.Second)
			err := rest(ctx, period)
			return measure{messages: s.messages, rate: float64(left-t.left.Load()) / period.Seconds()}, err
		})
	}
	row := func(stage string, n int, handler, keepOnlyIDs time.Duration) []scenario {
		return onRabbit(o, stage, 1, variant{"1 instance", n, adding(0, handler, keepOnlyIDs)}, variant{"3 added", n, adding(3, handler, keepOnlyIDs)})
	}
	return slices.Concat(row("scale out", 1000, 200*time.Millisecond, 0), row("scale out, only ids", 1000, 200*time.Millisecond, time.Hour),
		row("scale out, backlog in the broker", 5000, 20*time.Millisecond, time.Hour))
}

func slowNeighbor(o options) []scenario {
	return onRabbit(o, "behind a slow subscription", 3, variant{"gocap", 10_000, workload(func(ctx context.Context, s *service) (measure, error) {
		fast := newTally(1)
		err := s.addInstances(ctx, 1, subscribe.To(topic, sleeping(200*time.Millisecond, newTally(s.messages))), subscribe.To("fast", sleeping(0, fast)))
		if err != nil {
			return measure{}, err
		}
		if err := s.publish(ctx, 0, topic); err != nil {
			return measure{}, err
		}
		if err := s.bus.Flush(ctx); err != nil { // or the message would overtake them in the outbox
			return measure{}, err
		}
		begun := time.Now()
		if err := s.bus.Publish(ctx, cap.NoTx, "fast", 1); err != nil {
			return measure{}, err
		}
		err = fast.wait(ctx)
		return measure{messages: s.messages, p50: time.Since(begun)}, err
	})})
}

func largeMessages(o options) []scenario {
	return onRabbit(o, "1 MiB messages", 1, variant{"gocap", 1500, workload(func(ctx context.Context, s *service) (measure, error) {
		// The server copies one compressed value, which is much faster than publishing.
		if err := s.fillOutbox(ctx, s.dsn, s.messages, 0); err != nil {
			return measure{}, err
		}
		db := s.tables.DB().Session(&gorm.Session{Context: ctx, Logger: logger.Discard})
		if err := db.Exec(`UPDATE cap_published SET body = ? WHERE seq = 1`, payloadOf(1<<20)).Error; err != nil {
			return measure{}, err
		}
		if err := db.Exec(`UPDATE cap_published SET body = (SELECT body FROM cap_published WHERE seq = 1) WHERE seq > 1`).Error; err != nil {
			return measure{}, err
		}
		t, peak := newTally(s.messages), watchHeap()
		m, err := timed(s.messages, func() error {
			if err := s.addInstances(ctx, 1, subscribe.To(topic, sleeping(0, t))); err != nil {
				return err
			}
			return t.wait(ctx)
		})
		m.heap = peak()
		return m, err
	})})
}

// watchHeap samples the heap, including garbage, until peak is called for its MiB.
func watchHeap() (peak func() float64) {
	runtime.GC()
	var most uint64
	var stop atomic.Bool
	var wg sync.WaitGroup
	wg.Go(func() {
		sample := []metrics.Sample{{Name: "/memory/classes/heap/objects:bytes"}}
		for ; !stop.Load(); time.Sleep(5 * time.Millisecond) {
			metrics.Read(sample)
			most = max(most, sample[0].Value.Uint64())
		}
	})
	return func() float64 {
		stop.Store(true)
		wg.Wait()
		return float64(most) / (1 << 20)
	}
}

// fleet measures a service while it is idle, and then its throughput. Each message
// goes to one subscription.
func fleet(o options) []scenario {
	of := func(instances, subscriptions int) variant {
		name := fmt.Sprintf("%d × %d subscriptions", instances, subscriptions)
		return variant{name, 10_000, workload(func(ctx context.Context, s *service) (measure, error) {
			statements, err := s.countStatements()
			if err != nil {
				return measure{}, err
			}
			t := newTally(s.messages)
			topics, subs := make([]string, subscriptions), make([]subscribe.Subscription, subscriptions)
			for i := range subs {
				topics[i] = "topic." + strconv.Itoa(i)
				subs[i] = subscribe.To(topics[i], sleeping(0, t))
			}
			if err := s.addInstances(ctx, instances, subs...); err != nil {
				return measure{}, err
			}
			idle, err := s.idleCost(ctx, statements, s.scaled(3*time.Second), s.scaled(5*time.Second))
			if err != nil {
				return measure{}, err
			}
			m, err := s.throughput(ctx, t, 0, topics...)
			m.statements = idle.statements
			m.busy = idle.busy
			return m, err
		})}
	}
	if o.smoke {
		return onRabbit(o, "fleet", 1, of(2, 5))
	}
	return onRabbit(o, "fleet", 1, of(1, 1), of(1, 200), of(20, 200))
}

// countStatements reopens the tables through a proxy that counts statements.
func (s *service) countStatements() (*atomic.Int64, error) {
	dsn, statements, err := s.watched(s.dsn)
	if err != nil {
		return nil, err
	}
	if s.tables, err = postgres.Open(dsn, postgres.Config{}); err != nil {
		return nil, err
	}
	s.later(func(context.Context) error { return s.tables.Close() })
	return statements, nil
}
