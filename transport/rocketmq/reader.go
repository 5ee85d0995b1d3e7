package rocketmq

import (
	"context"
	"fmt"
	"strconv"
	"sync"
	"sync/atomic"
	"time"

	"github.com/capbus/gocap/internal/remoting"
	"github.com/capbus/gocap/transport/internal/broker"
)

const (
	pullWait       = 15 * time.Second
	commitInterval = 200 * time.Millisecond
	// longWait is long enough for an operator to delete the topic and create it again, which a waiting pull does not report.
	longWait = time.Second
	// truncationRewind is how far a group goes back in a truncated queue, if it does not know when it has last read.
	truncationRewind = time.Hour
)

// reader is one period in which a member reads a queue without skipping or going back.
type reader struct {
	member    *member
	conn      *remoting.Conn
	queue     remoting.Queue
	id        string
	partition string
	acked     atomic.Int64 // the offset after the acknowledged records
	stop      context.CancelCauseFunc

	// Only pass uses these. The messages before the offset end existed at the time endSeen.
	end     int64
	endSeen time.Time

	// Only member.filter uses these.
	skippedBy *interest // the group's, when a record was last skipped
	outdated  bool      // its remaining records are dropped
}

// mark identifies the last message that this process has read from a queue.
type mark struct {
	offset int64
	stored time.Time
}

// readQueue passes on the records of a queue and commits them, until ctx ends or an error occurs.
func (m *member) readQueue(ctx context.Context, conn *remoting.Conn, q remoting.Queue) error {
	offset, err := m.startOffset(ctx, conn, q)
	for err == nil {
		r := &reader{member: m, conn: conn, queue: q, id: strconv.FormatInt(m.lastReader.Add(1), 10), partition: q.String()}
		r.acked.Store(offset)
		running, stop := context.WithCancelCause(ctx)
		r.stop = stop
		var committing sync.WaitGroup
		committing.Go(func() { stop(r.commit(running)) })
		offset, err = r.pull(running, offset)
		stop(err)
		committing.Wait()
		if err != nil {
			err = context.Cause(running)
		}
	}
	return err
}

// startOffset returns the group's offset, unless the broker has lost messages and given their offsets to others.
func (m *member) startOffset(ctx context.Context, conn *remoting.Conn, q remoting.Queue) (int64, error) {
	offset, err := conn.Committed(ctx, q, m.group.name)
	if err == nil && offset == remoting.NoOffset {
		offset, err = conn.MinOffset(ctx, q)
	}
	if err != nil {
		return 0, err
	}
	return m.verify(ctx, conn, q, offset)
}

// verify returns the offset, or an earlier one if the last message that was read is no longer in its place.
func (m *member) verify(ctx context.Context, conn *remoting.Conn, q remoting.Queue, offset int64) (int64, error) {
	m.group.mu.Lock()
	last, known := m.group.lastRead[q]
	m.group.mu.Unlock()
	if !known {
		return offset, nil
	}
	pulled, err := conn.Pull(ctx, remoting.Pull{Queue: q, Group: m.group.name, Offset: last.offset, Limit: 1})
	if err != nil || pulled.Reset {
		return pulled.Next, err
	}
	if last.offset >= pulled.Max || len(pulled.Messages) > 0 && !pulled.Messages[0].Stored.Equal(last.stored) {
		rewound, err := m.rewind(ctx, conn, q)
		return min(offset, rewound), err
	}
	if offset > last.offset+1 { // other members have read on, so a rewind to the mark could repeat weeks
		m.group.forget(q)
	}
	return offset, nil
}

// rewind reports that a queue has lost its end, and returns an offset before the messages that were stored since.
func (m *member) rewind(ctx context.Context, conn *remoting.Conn, q remoting.Queue) (int64, error) {
	m.auditor.Lost(ctx, "RocketMQ has lost the newest messages of queue %s, as after a power failure, a failover or the topic's deletion; %s", q, broker.ResendAdvice)
	m.group.mu.Lock()
	last, known := m.group.lastRead[q]
	m.group.mu.Unlock()
	if !known {
		last.stored = time.Now().Add(-truncationRewind)
	}
	offset, err := conn.OffsetAt(ctx, q, last.stored.Add(-broker.Timeout)) // a new master has another clock
	if err == nil {
		m.group.forget(q)
	}
	return offset, err
}

func (g *group) forget(q remoting.Queue) {
	g.mu.Lock()
	defer g.mu.Unlock()
	delete(g.lastRead, q)
}

// pull returns without an error if the group has to continue at another offset.
func (r *reader) pull(ctx context.Context, offset int64) (int64, error) {
	m := r.member
	for atEnd := false; ; {
		asked := time.Now()
		pulled, err := r.conn.Pull(ctx, remoting.Pull{Queue: r.queue, Group: m.group.name, Offset: offset, Limit: max(32, m.src.Window), Wait: pullWait})
		switch {
		case remoting.Is(err, remoting.SystemBusy, remoting.FlowControl):
			pulled.Next = offset
		case err != nil:
			return 0, err
		case pulled.Reset:
			return pulled.Next, nil
		case pulled.Next < offset:
			return m.rewind(ctx, r.conn, r.queue)
		case pulled.Next > offset+int64(len(pulled.Messages)):
			m.deletedUnread(ctx, m.group.name, r.queue.Topic)
			if len(pulled.Messages) == 0 {
				return pulled.Next, nil
			}
		case atEnd && len(pulled.Messages) > 0 && time.Since(asked) >= longWait:
			if verified, err := m.verify(ctx, r.conn, r.queue, offset); err != nil || verified != offset {
				return verified, err
			}
		}
		offset = pulled.Next
		atEnd = offset == pulled.Max
		if err := r.pass(ctx, pulled); err != nil {
			return 0, err
		}
	}
}

// pass hands messages to the member. Without any it pauses, in case the broker does not hold pulls.
func (r *reader) pass(ctx context.Context, pulled remoting.Pulled) error {
	messages := pulled.Messages
	if len(messages) == 0 {
		return broker.Sleep(ctx, 50*time.Millisecond)
	}
	last := messages[len(messages)-1]
	if last.Offset >= r.end {
		r.end = pulled.Max
		r.endSeen = time.Now()
	}
	records := make([]*record, len(messages))
	for i, message := range messages {
		records[i] = &record{Message: message, reader: r, existed: r.endSeen}
	}
	g := r.member.group
	g.mu.Lock()
	g.lastRead[r.queue] = mark{last.Offset, last.Stored}
	g.mu.Unlock()
	select {
	case r.member.pulled <- records:
		return nil
	case <-ctx.Done():
		return ctx.Err()
	}
}

// commit stores the acknowledged offset until ctx ends, and once more then. It also repeats an
// unchanged offset, because the last commit of the queue's previous owner can have replaced it.
func (r *reader) commit(ctx context.Context) error {
	group := r.member.group.name
	committed := r.acked.Load()
	defer func() {
		if offset := r.acked.Load(); offset != committed {
			last, cancel := context.WithTimeout(context.WithoutCancel(ctx), broker.StopTimeout)
			defer cancel()
			_ = r.conn.Commit(last, r.queue, group, offset) // on failure the next owner receives duplicates
		}
	}()
	for at := (time.Time{}); broker.Sleep(ctx, commitInterval) == nil; {
		offset := r.acked.Load()
		if offset == committed && time.Since(at) < broker.Timeout {
			continue
		}
		if err := r.conn.Commit(ctx, r.queue, group, offset); err != nil {
			return fmt.Errorf("commit: %w", err)
		}
		committed = offset
		at = time.Now()
	}
	return nil
}
