package compare

import (
	"context"
	"errors"
	"strconv"
	"sync/atomic"
	"time"

	"github.com/capbus/gocap/cap"
	"github.com/capbus/gocap/subscribe"
	"github.com/capbus/gocap/transport"
)

const changedKeys = 100

// latestOnly counts the calls of a 50 ms handler until each key has its last version. The target is at most 300
// for a backlog in the inbox. One in the broker needs more, because calls begin while it is still being received.
func latestOnly(o options) []scenario {
	const n = 10_000
	with := func(instances, workers int, inInbox bool) setup {
		return workload(func(ctx context.Context, s *service) (measure, error) {
			return s.countLatestCalls(ctx, instances, workers, inInbox)
		})
	}
	return onRabbit(o, "latest only, 50 ms handler", 3,
		variant{"inbox, 1 instance", n, with(1, 4, true)}, variant{"inbox, 4 instances", n, with(4, 4, true)},
		variant{"broker, 1 instance", n, with(1, 4, false)}, variant{"broker, 4 instances", n, with(4, 4, false)})
}

func (s *service) countLatestCalls(ctx context.Context, instances, workers int, inInbox bool) (measure, error) {
	var calls atomic.Int64
	current := newTally(min(changedKeys, s.messages))
	sub := subscribe.To(topic, func(_ context.Context, change int) error {
		calls.Add(1)
		time.Sleep(50 * time.Millisecond)
		if change >= s.messages-changedKeys {
			current.add(1)
		}
		return nil
	}, subscribe.Ordered(), subscribe.LatestOnly(), subscribe.Concurrency(workers))
	if err := s.queueChanges(ctx); err != nil {
		return measure{}, err
	}
	if inInbox {
		if err := s.storeChanges(ctx); err != nil {
			return measure{}, err
		}
	}
	m, err := timed(s.messages, func() error {
		if err := s.addInstances(ctx, instances, sub); err != nil {
			return err
		}
		return current.wait(ctx)
	})
	m.figures = map[string]float64{"calls": float64(calls.Load())}
	return m, err
}

// queueChanges leaves the changes in the group's queue.
func (s *service) queueChanges(ctx context.Context) error {
	if err := s.rabbit().Declare(ctx, transport.Source{Group: s.groupQueue(), Topics: []string{topic}, Ordered: true}); err != nil {
		return err
	}
	if err := s.addInstances(ctx, 1); err != nil {
		return err
	}
	changes := make([]cap.Outgoing, s.messages)
	for i := range changes {
		changes[i] = cap.Outgoing{Topic: topic, Msg: i, Opts: []cap.PublishOption{cap.WithKey(strconv.Itoa(i % changedKeys))}}
	}
	return errors.Join(s.bus.PublishMany(ctx, cap.NoTx, changes...), s.bus.Flush(ctx), s.bus.Stop(ctx))
}

// storeChanges moves them to the inbox, by an instance whose only worker is busy until it stops.
func (s *service) storeChanges(ctx context.Context) error {
	stored := make(chan struct{})
	busy := subscribe.To(topic, func(context.Context, int) error {
		<-stored
		return subscribe.Snooze(0)
	}, subscribe.Ordered(), subscribe.Concurrency(1))
	if err := s.addInstances(ctx, 1, busy); err != nil {
		return err
	}
	err := s.awaitInbox(ctx, s.messages, "true")
	close(stored)
	return errors.Join(err, s.bus.Stop(ctx))
}
