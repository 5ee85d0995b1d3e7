package rocketmq

import (
	"context"
	"encoding/json"
	"fmt"
	"slices"
	"sync"
	"time"

	"github.com/capbus/gocap/internal/remoting"
	"github.com/capbus/gocap/transport/internal/broker"
)

// A receiver reads whole RocketMQ topics, and skips what its group does not subscribe to. During a
// rollout it must not skip what only other instances want. So each instance records its group's
// patterns and routes in queue 0 of the patterns topic on every broker, with the group as the tag.

// rewriteInterval is far below the retention of any broker.
const rewriteInterval = 30 * time.Minute

// interest is what a group subscribes to. Its JSON is a stored format. A value is never modified.
type interest struct {
	Patterns []string     `json:"patterns"`
	Routes   []namedRoute `json:"routes,omitempty"` // oldest first
}

// namedRoute is an entry of Config.Routes.
type namedRoute struct {
	Name  string `json:"name"`
	Topic string `json:"topic"`
	Tag   string `json:"tag"`
}

func (i interest) with(newer interest) interest {
	routes := slices.Clone(i.Routes)
	for _, route := range newer.Routes {
		if !slices.Contains(routes, route) {
			routes = append(routes, route)
		}
	}
	return interest{broker.Union(i.Patterns, newer.Patterns), routes}
}

func (i interest) size() int { return len(i.Patterns) + len(i.Routes) }

func (i interest) covers(other interest) bool { return i.with(other).size() == i.size() }

// patternLog follows the recorded interest of one consumer group.
type patternLog struct {
	transport *Transport
	group     string

	mu     sync.Mutex
	all    interest
	copies map[string]patternCopy // by broker
}

// patternCopy is what has been read from one broker.
type patternCopy struct {
	conn     *remoting.Conn // after a reconnection, the offsets may belong to other messages
	next     int64
	recorded interest
	newest   int64     // the offset of the last record
	written  time.Time // when that was stored
}

// known returns the interest of all instances, as far as it has been read.
func (l *patternLog) known() interest {
	l.mu.Lock()
	defer l.mu.Unlock()
	return l.all
}

// sync reads the records of all available brokers. Where they lack own or are old, it writes one and
// waits until others can read that. It only reads if own is empty.
func (l *patternLog) sync(ctx context.Context, own interest) error {
	topic := l.transport.patternsTopic()
	found, err := l.transport.require(ctx, topic)
	if err != nil {
		return err
	}
	ctx, cancel := context.WithTimeout(ctx, broker.Timeout)
	defer cancel()
	giveUp := time.AfterFunc(broker.Timeout, cancel)
	defer giveUp.Stop()
	err = anySucceeded(l.transport.onEach(ctx, found.brokers, func(conn *remoting.Conn, b remoting.Broker) error {
		err := l.syncQueue(ctx, conn, remoting.Queue{Topic: topic, Broker: b.Name}, own)
		if err == nil {
			giveUp.Reset(patience)
		}
		return err
	}))
	if err != nil {
		return fmt.Errorf("topic %s, consumer group %s: %w", topic, l.group, err)
	}
	return nil
}

func (l *patternLog) syncQueue(ctx context.Context, conn *remoting.Conn, q remoting.Queue, own interest) error {
	c, err := l.read(ctx, conn, q)
	covered := c.recorded.covers(own)
	if err != nil || len(own.Patterns) == 0 || covered && time.Since(c.written) < rewriteInterval {
		return err
	}
	body, _ := json.Marshal(l.known().with(own)) // it has only strings
	batch := remoting.AppendMessage(nil, remoting.AppendProperty(nil, propertyTag, digest(l.group)), body)
	for {
		if err = conn.Send(ctx, q, batch); !remoting.Is(err, remoting.SystemBusy) || broker.Sleep(ctx, 100*time.Millisecond) != nil {
			break
		}
	}
	if covered {
		return nil // a full disk must not keep the group from receiving
	}
	for ; err == nil; err = broker.Sleep(ctx, 5*time.Millisecond) {
		if c, err = l.read(ctx, conn, q); err != nil || c.recorded.covers(own) {
			break
		}
	}
	return err
}

func (l *patternLog) read(ctx context.Context, conn *remoting.Conn, q remoting.Queue) (patternCopy, error) {
	l.mu.Lock()
	c := l.copies[q.Broker]
	l.mu.Unlock()
	if c.conn != conn {
		c = patternCopy{conn: conn}
	}
	for {
		pulled, err := conn.Pull(ctx, remoting.Pull{Queue: q, Group: l.group, Offset: c.next, Limit: 32, Tag: digest(l.group)})
		if err != nil {
			return c, err
		}
		if pulled.Reset || c.next > pulled.Max || !c.written.IsZero() && c.newest < pulled.Min {
			c = patternCopy{conn: conn} // what was read may have been deleted
			continue
		}
		for _, m := range pulled.Messages {
			var recorded interest
			if m.Properties.Get(propertyTag) == digest(l.group) && json.Unmarshal(m.RawBody, &recorded) == nil {
				c.recorded = c.recorded.with(recorded)
				c.newest = m.Offset
				c.written = m.Stored
			}
		}
		c.next = pulled.Next
		l.mu.Lock()
		l.copies[q.Broker] = c
		if len(pulled.Messages) > 0 {
			l.all = l.all.with(c.recorded)
		}
		l.mu.Unlock()
		if c.next >= pulled.Max {
			return c, nil
		}
	}
}
