package rocketmq

import (
	"cmp"
	"context"
	"fmt"
	"sync"

	"github.com/capbus/gocap/internal/remoting"
	"github.com/capbus/gocap/transport"
)

// position is where a group stands in a queue.
type position struct {
	queue                  remoting.Queue
	oldest, committed, end int64
}

func unread(positions []position) (n int) {
	for _, p := range positions {
		n += int(max(0, p.end-max(p.committed, p.oldest)))
	}
	return n
}

// Backlog implements transport.BacklogCounter. It includes messages that the group will skip, and
// fails while a broker is down.
func (t *Transport) Backlog(ctx context.Context, src transport.Source) (int, error) {
	if err := t.usable(); err != nil {
		return 0, err
	}
	total := 0
	for _, topic := range t.readTopics(src) {
		found, err := t.directory.find(ctx, topic)
		if err != nil {
			return 0, err
		}
		for _, k := range found.keys {
			if found.broker(k.broker).ReadQueues == 0 {
				return 0, fmt.Errorf("broker %s of topic %s cannot be read", k.broker, topic)
			}
		}
		positions, err := t.positions(ctx, t.consumerGroup(src.Group), topic)
		if err != nil {
			return 0, err
		}
		total += unread(positions)
	}
	return total, nil
}

// positions covers the queues on the available brokers. With an error, it returns those that it could read.
func (t *Transport) positions(ctx context.Context, group, topic string) (positions []position, _ error) {
	found, err := t.directory.find(ctx, topic)
	if err != nil {
		return nil, err
	}
	var mu sync.Mutex
	errs := t.onEach(ctx, found.brokers, func(conn *remoting.Conn, b remoting.Broker) error {
		errs := make([]error, b.ReadQueues)
		var reads sync.WaitGroup
		for id := range b.ReadQueues {
			reads.Go(func() {
				q := remoting.Queue{Topic: topic, Broker: b.Name, ID: id}
				oldest, oldestErr := conn.MinOffset(ctx, q)
				committed, committedErr := conn.Committed(ctx, q, group)
				end, endErr := conn.MaxOffset(ctx, q)
				if errs[id] = cmp.Or(oldestErr, committedErr, endErr); errs[id] == nil {
					mu.Lock()
					defer mu.Unlock()
					positions = append(positions, position{q, oldest, committed, end})
				}
			})
		}
		reads.Wait()
		return cmp.Or(errs...)
	})
	return positions, cmp.Or(errs...)
}
