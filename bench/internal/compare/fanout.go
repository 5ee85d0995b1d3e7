package compare

import (
	"context"
	"sync"
	"sync/atomic"
	"time"

	"github.com/capbus/gocap/cap"
	"github.com/capbus/gocap/subscribe"
)

const replyTopic = "reply"

// replies measures from the insert of a reply's inbox row until its waiter returns, while other callers wait in vain.
func replies(o options) []scenario {
	with := func(waiters int) setup {
		return func(ctx context.Context, s *site) (run func(context.Context) (measure, error), err error) {
			var statements *atomic.Int64
			if s.o.postgres, statements, err = s.watched(s.o.postgres); err != nil {
				return nil, err
			}
			return workload(func(ctx context.Context, s *service) (measure, error) { return s.replyWait(ctx, waiters, statements) })(ctx, s)
		}
	}
	return onRabbit(o, "wait for a reply", 1, variant{"alone", 150, with(0)}, variant{"beside 1,000 waiters", 150, with(1000)})
}

func (s *service) replyWait(ctx context.Context, waiters int, statements *atomic.Int64) (m measure, err error) {
	var arrived atomic.Pointer[time.Time]
	s.removeQueue(s.group()+".replies.v1", s.name)
	s.adjust = func(o *cap.Options) {
		o.HandleTrace = &subscribe.Trace{Stored: func(context.Context, string, int, int) { arrived.Store(new(time.Now())) }}
	}
	respond := subscribe.Reply(topic, func(_ context.Context, i int) (int, error) {
		time.Sleep(time.Duration(i%25) * time.Millisecond) // so that replies arrive at every point between two polls
		return i, nil
	})
	if err := s.addInstances(ctx, 3, respond, subscribe.Replies(replyTopic)); err != nil {
		return m, err
	}
	rate := func() float64 {
		before, period := statements.Load(), s.scaled(5*time.Second)
		time.Sleep(period)
		return float64(statements.Load()-before) / period.Seconds()
	}
	time.Sleep(s.scaled(2 * time.Second))
	idleRate := rate()
	var others sync.WaitGroup
	defer others.Wait()
	ctx, cancel := context.WithTimeout(ctx, 5*time.Minute)
	defer cancel()
	for range waiters {
		others.Go(func() { _, _ = cap.WaitReply[int](ctx, s.bus, replyTopic, cap.NewID()) })
	}
	m = measure{messages: s.messages, figures: map[string]float64{"added statements a second": rate() - idleRate}}
	waits := make([]time.Duration, s.messages)
	for i := range waits {
		id := cap.NewID()
		if err := s.bus.Publish(ctx, cap.NoTx, topic, i, cap.WithID(id), cap.WithReplyTo(replyTopic)); err != nil {
			return m, err
		}
		if _, err := cap.WaitReply[int](ctx, s.bus, replyTopic, id); err != nil {
			return m, err
		}
		waits[i] = time.Since(*arrived.Load())
	}
	m.p50, m.p99 = quantiles(waits)
	return m, nil
}

// broadcasts measures from Publish to the handler on each instance.
func broadcasts(o options) []scenario {
	const instances = 3
	return onRabbit(o, "broadcast", 1, variant{"100 a second", 1500, workload(func(ctx context.Context, s *service) (m measure, err error) {
		var mu sync.Mutex
		var delays []time.Duration
		t := newTally(instances * s.messages) // it is not reached if any is missed
		s.removeQueue(s.group()+".broadcast.v1", s.name)
		err = s.addInstances(ctx, instances, subscribe.To(topic, func(_ context.Context, published time.Time) error {
			mu.Lock()
			defer mu.Unlock()
			delays = append(delays, time.Since(published))
			t.add(1)
			return nil
		}, subscribe.Broadcast(func(context.Context) {})))
		for i, start := 0, time.Now(); i < s.messages && err == nil; i++ {
			time.Sleep(time.Until(start.Add(time.Duration(i) * 10 * time.Millisecond)))
			err = s.bus.Publish(ctx, cap.NoTx, topic, time.Now())
		}
		if err == nil {
			err = t.wait(ctx)
		}
		if err != nil {
			return m, err
		}
		m.messages = s.messages
		m.p50, m.p99 = quantiles(delays)
		return m, nil
	})})
}
