package remoting

import (
	"cmp"
	"context"
	"fmt"
	"strconv"
	"time"
)

// Queue is one of a topic's ordered logs.
type Queue struct {
	Topic, Broker string
	ID            int
}

func (q Queue) String() string { return q.Topic + "/" + q.Broker + "/" + strconv.Itoa(q.ID) }

// with adds the queue to the fields of a request. A proxy needs the broker's name.
func (q Queue) with(fields Fields) Fields {
	fields["topic"] = q.Topic
	fields["queueId"] = strconv.Itoa(q.ID)
	fields["bname"] = q.Broker
	return fields
}

// Send stores all the messages of a batch, or none. AppendMessage builds the batch.
func (c *Conn) Send(ctx context.Context, q Queue, batch []byte) error {
	_, err := c.Call(ctx, sendBatch, Fields{
		"a": "gocap", // producer group
		"b": q.Topic,
		"c": q.Topic, // the template for a missing topic, so that none is created
		"d": "1",     // its queues
		"e": strconv.Itoa(q.ID),
		"f": "0", // system flags
		"g": decimal(time.Now().UnixMilli()),
		"h": "0",                // user flags
		"i": "WAIT\x01true\x02", // wait for the disk and the replicas, if the broker is so configured
		"m": "true",             // a batch
		"n": q.Broker,
	}, batch)
	return err
}

// Pull asks for the messages of a queue from an offset on.
type Pull struct {
	Queue  Queue
	Group  string
	Offset int64
	Limit  int
	Tag    string        // empty for all
	Wait   time.Duration // for a first message
}

// Pulled is the result of a Pull.
type Pulled struct {
	Messages []Message
	Next     int64 // the offset for the next pull
	Min, Max int64 // of the oldest message, and after the newest
	Reset    bool  // an operator has moved the group to Next
}

// Pull reads messages. It commits nothing.
func (c *Conn) Pull(ctx context.Context, p Pull) (Pulled, error) {
	const flagWait, flagHasFilter = 2, 4
	flags := flagHasFilter
	var hold time.Duration
	if p.Wait > 0 {
		flags |= flagWait
		hold = p.Wait + 5*time.Second // a broker ends waits at that interval
	}
	response, err := c.exchange(ctx, Frame{Code: pullMessages, Fields: p.Queue.with(Fields{
		"consumerGroup": p.Group, "queueOffset": decimal(p.Offset), "maxMsgNums": strconv.Itoa(p.Limit),
		"sysFlag": strconv.Itoa(flags), "commitOffset": "0", "suspendTimeoutMillis": decimal(p.Wait.Milliseconds()),
		"subscription": cmp.Or(p.Tag, "*"), "subVersion": "0", "expressionType": "TAG",
	})}, hold)
	if err != nil && !Is(err, NoNewMessage, PullAgain, OffsetMoved) || response == nil {
		return Pulled{}, err
	}
	next, nextErr := response.offset("nextBeginOffset")
	oldest, oldestErr := response.offset("minOffset")
	end, endErr := response.offset("maxOffset")
	messages, err := parseMessages(response.Body)
	return Pulled{messages, next, oldest, end, response.Remark == "OFFSET_RESET"}, cmp.Or(nextErr, oldestErr, endErr, err)
}

// NoOffset is the committed offset of a group that has none.
const NoOffset = -1

// Committed returns the offset at which a group continues, or NoOffset. Instead of that, RocketMQ 4
// returns 0 while the queue's first message is in memory.
func (c *Conn) Committed(ctx context.Context, q Queue, group string) (int64, error) {
	offset, err := c.askOffset(ctx, queryOffset, q.with(Fields{"consumerGroup": group, "setZeroIfNotFound": "false"}))
	if Is(err, NotFound) {
		return NoOffset, nil
	}
	return offset, err
}

// Commit sets the offset at which a group continues. The broker also accepts a lower one than before.
func (c *Conn) Commit(ctx context.Context, q Queue, group string, offset int64) error {
	_, err := c.Call(ctx, updateOffset, q.with(Fields{"consumerGroup": group, "commitOffset": decimal(offset)}), nil)
	return err
}

// MinOffset returns the offset of the oldest message.
func (c *Conn) MinOffset(ctx context.Context, q Queue) (int64, error) {
	if !c.lacksGet.Load() {
		if offset, err := c.askOffset(ctx, getMinOffset, q.with(Fields{})); !Is(err, NoPermission) {
			return offset, err
		}
		c.lacksGet.Store(true)
	}
	return c.OffsetAt(ctx, q, time.UnixMilli(0)) // for this, the permission Sub is enough
}

// MaxOffset returns the offset after the newest message.
func (c *Conn) MaxOffset(ctx context.Context, q Queue) (int64, error) {
	return c.askOffset(ctx, getMaxOffset, q.with(Fields{}))
}

// OffsetAt returns the offset of the message that was stored at about that time.
func (c *Conn) OffsetAt(ctx context.Context, q Queue, at time.Time) (int64, error) {
	return c.askOffset(ctx, searchOffset, q.with(Fields{"timestamp": decimal(at.UnixMilli())}))
}

func (c *Conn) askOffset(ctx context.Context, code Code, fields Fields) (int64, error) {
	response, err := c.Call(ctx, code, fields, nil)
	if err != nil {
		return 0, err
	}
	return response.offset("offset")
}

func (f *Frame) offset(name string) (int64, error) {
	offset, err := strconv.ParseInt(f.Fields[name], 10, 64)
	if err != nil {
		return 0, fmt.Errorf("%w: a response lacks the number %s", ErrMalformed, name)
	}
	return max(offset, 0), nil // a queue without a file has -1
}

func decimal(n int64) string { return strconv.FormatInt(n, 10) }
