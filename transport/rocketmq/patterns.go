package rocketmq

import (
	"context"
	"encoding/json"
	"fmt"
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

// trustInterval is how long a receiver skips messages without reading the records again. Declare waits
// that long after it has added to a group's interest, so that nothing published afterwards is skipped.
const trustInterval = 250 * time.Millisecond

// patternLog follows the recorded interest of one consumer group.
type patternLog struct {
	transport *Transport
	group     string

	mu         sync.Mutex
	all        interest
	smallest   interest               // of the records; an instance with only that interest may still run
	announced  interest               // what all receivers know by now
	synced     time.Time              // when the last successful sync began
	copies     map[string]patternCopy // by broker
	sentUnread map[string]interest    // by broker, what was written while the group was suspended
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

// announce is sync, but returns only once the group's receivers have stopped skipping the messages of own.
func (l *patternLog) announce(ctx context.Context, own interest) error {
	if err := l.sync(ctx, own); err != nil {
		return err
	}
	l.mu.Lock()
	own = l.all.addition(own)
	isKnown := l.smallest.covers(own) || l.announced.covers(own)
	l.mu.Unlock()
	if isKnown {
		return nil
	}
	if err := broker.Sleep(ctx, trustInterval); err != nil {
		return err
	}
	l.mu.Lock()
	defer l.mu.Unlock()
	l.announced = l.announced.with(own)
	return nil
}

// knownFor returns an interest with all that was announced before a time. It reads only if the last sync is too old for that.
func (l *patternLog) knownFor(ctx context.Context, at time.Time) (_ interest, err error) {
	l.mu.Lock()
	synced := l.synced
	l.mu.Unlock()
	if at.Sub(synced) >= trustInterval {
		err = l.sync(ctx, interest{})
	}
	return l.known(), err
}

// sync reads the records of all available brokers. Where they lack own or are old, it writes one and
// waits until others can read that. It only reads if own is empty.
func (l *patternLog) sync(ctx context.Context, own interest) error {
	began := time.Now()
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
	l.mu.Lock()
	defer l.mu.Unlock()
	if began.After(l.synced) {
		l.synced = began
	}
	return nil
}

func (l *patternLog) syncQueue(ctx context.Context, conn *remoting.Conn, q remoting.Queue, own interest) error {
	c, err := l.read(ctx, conn, q)
	if own.size() == 0 {
		return err
	}
	own = l.known().addition(own)
	if remoting.Is(err, remoting.Suspended) {
		l.writeUnread(ctx, conn, q, own)
	}
	covered := c.recorded.covers(own)
	if err != nil || covered && time.Since(c.written) < rewriteInterval {
		return err
	}
	err = l.write(ctx, conn, q, own)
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

func (l *patternLog) write(ctx context.Context, conn *remoting.Conn, q remoting.Queue, own interest) error {
	body, _ := json.Marshal(l.known().with(own).current()) // it has only strings and numbers
	batch := remoting.AppendMessage(nil, remoting.AppendProperty(nil, propertyTag, digest(l.group)), body)
	for {
		if err := conn.Send(ctx, q, batch); !remoting.Is(err, remoting.SystemBusy) || broker.Sleep(ctx, 100*time.Millisecond) != nil {
			return err
		}
	}
}

// writeUnread records the interest of a group that is not allowed to read. Its older instances may
// be the first to receive when it is resumed. After an error, the next sync tries again.
func (l *patternLog) writeUnread(ctx context.Context, conn *remoting.Conn, q remoting.Queue, own interest) {
	l.mu.Lock()
	sent := l.sentUnread[q.Broker]
	l.mu.Unlock()
	if !sent.covers(own) && l.write(ctx, conn, q, own) == nil {
		l.mu.Lock()
		defer l.mu.Unlock()
		l.sentUnread[q.Broker] = own
	}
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
				l.add(recorded)
				c.recorded = c.recorded.with(recorded)
				c.newest = m.Offset
				c.written = m.Stored
			}
		}
		previous := c.next
		c.next = max(pulled.Next, pulled.Min) // a replica does not correct an offset that retention has passed
		l.mu.Lock()
		l.copies[q.Broker] = c
		l.mu.Unlock()
		if c.next >= pulled.Max {
			return c, nil
		}
		if c.next == previous && broker.Sleep(ctx, 50*time.Millisecond) != nil {
			return c, ctx.Err()
		}
	}
}

func (l *patternLog) add(recorded interest) {
	l.mu.Lock()
	defer l.mu.Unlock()
	if l.all.size() == 0 || recorded.size() < l.smallest.size() {
		l.smallest = recorded
	}
	l.all = l.all.with(recorded)
}
