package rabbitmq

import (
	"context"
	"encoding/json"
	"fmt"
	"maps"
	"time"

	amqp091 "github.com/rabbitmq/amqp091-go"

	"github.com/capbus/gocap/transport"
)

// A quorum queue counts the consumers of a lost node until that node returns, and AMQP does not say
// whose they are. So each elected receiver notes its consumer for its successors, until it has closed it.

const (
	// nodeLossDetection is how long a cluster can take to miss a silent node, with the default net_ticktime.
	nodeLossDetection = 75 * time.Second
	// disconnectedTimeout is the default consumer_disconnected_timeout of RabbitMQ 4.3.
	disconnectedTimeout = time.Minute
)

// leftovers are the consumers of elected receivers that the broker may still count. They are stored as JSON.
type leftovers struct {
	Count int  `json:"count"`
	Busy  bool `json:"busy"` // one may have unacknowledged messages
}

func loadLeftovers(ctx context.Context, note transport.Note) (leftovers, error) {
	var l leftovers
	if note == nil {
		return l, nil
	}
	value, err := note.Read(ctx)
	if err == nil && len(value) > 0 {
		err = json.Unmarshal(value, &l)
	}
	if err != nil {
		return l, fmt.Errorf("read the previous receiver's note: %w", err)
	}
	return l, nil
}

func (l leftovers) store(ctx context.Context, note transport.Note) error {
	if note == nil {
		return nil
	}
	var value []byte
	if l.Count > 0 {
		value = fmt.Appendf(nil, `{"count":%d,"busy":%t}`, l.Count, l.Busy)
	}
	if err := note.Write(ctx, value); err != nil {
		return fmt.Errorf("write the note for the next receiver: %w", err)
	}
	return nil
}

// returnTime is how long a broker can take to requeue the messages of a lost consumer. If only the
// connection is lost, the broker notices that within three heartbeats.
func returnTime(version string, heartbeat time.Duration) time.Duration {
	wait := nodeLossDetection
	var major, minor int
	if _, err := fmt.Sscanf(version, "%d.%d", &major, &minor); err != nil || major > 4 || major == 4 && minor >= 3 {
		wait += disconnectedTimeout
	}
	return max(wait, 3*heartbeat)
}

// vacancy decides from successive counts when a queue has no live consumer.
type vacancy struct {
	quiet      time.Duration
	returnTime time.Duration
	own        leftovers

	emptySince   time.Time // no consumer is counted
	waitingSince time.Time // only leftovers are counted, and messages wait
	ready        int       // at the last count with consumers
}

// observe reports whether the receiver may start. The note alone is no proof: after a crash, another
// program's consumer may have replaced ours. That one would take messages.
func (v *vacancy) observe(now time.Time, consumers, ready int) bool {
	if consumers == 0 { // a quorum queue without a leader says so too, so the leftovers are not forgotten
		if v.emptySince.IsZero() {
			v.emptySince = now
		}
		return now.Sub(v.emptySince) >= v.quiet
	}
	v.emptySince = time.Time{}
	taken := ready < v.ready
	v.ready = ready
	v.own.Busy = v.own.Busy || taken || consumers > v.own.Count
	if consumers > v.own.Count || taken || ready == 0 {
		v.waitingSince = time.Time{}
		return false
	}
	if v.waitingSince.IsZero() {
		v.waitingSince = now
	}
	wait := v.quiet
	if v.own.Busy {
		wait += v.returnTime
	}
	return now.Sub(v.waitingSince) >= wait
}

// outranking returns the arguments of a consumer beside leftovers. When their node returns, the queue
// revives them for a moment, and would give them their share of the messages. The priority grows with
// time, because this consumer can become a leftover too.
func outranking(args amqp091.Table) amqp091.Table {
	all := amqp091.Table{}
	maps.Copy(all, args)
	all["x-priority"] = time.Now().Unix() / 60
	return all
}
