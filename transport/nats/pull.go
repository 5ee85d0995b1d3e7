package nats

import (
	"cmp"
	"context"
	"encoding/json"
	"fmt"
	"math"
	"strconv"
	"strings"
	"time"

	natsgo "github.com/nats-io/nats.go"
	"github.com/nats-io/nats.go/jetstream"

	"github.com/capbus/gocap/transport/internal/broker"
)

const (
	// pullWait limits a pull request. A receiver that stops waits for its last one.
	pullWait = 300 * time.Millisecond
	// A pull that takes slowPull halves the bytes of the next, because confirmations and pings
	// wait behind it. One that uses its bytes in half that time doubles them.
	slowPull = time.Second
	// maxPullBytes is well below the 64 MiB at which a server drops a slow client.
	minPullBytes, maxPullBytes = 128 << 10, 4 << 20
)

// puller requests a consumer's messages. It replaces the Fetch of nats.go, which drops messages
// that arrive late, and takes a stored message with the header Status for a reply of the server.
type puller struct {
	conn     *natsgo.Conn
	sub      *natsgo.Subscription
	arrived  chan *natsgo.Msg
	subject  string
	maxBatch int // the consumer's limits
	maxBytes int

	budget    int  // bytes per request
	oversized bool // the next message exceeds the budget
	idle      bool // the last request expired without a message
	requests  int
	open      *pull
}

// pull is a request that the server may still be serving.
type pull struct {
	reply          string
	started        time.Time
	batch, bytes   int // what is left
	single, served bool
}

func pullSubject(stream, consumer string) string {
	return jetstream.DefaultAPIPrefix + "CONSUMER.MSG.NEXT." + stream + "." + consumer
}

func newPuller(conn *natsgo.Conn, info *jetstream.ConsumerInfo, window int) (p *puller, err error) {
	p = &puller{
		conn: conn, arrived: make(chan *natsgo.Msg, 2*window+16), subject: pullSubject(info.Stream, info.Name), budget: minPullBytes,
		maxBatch: cmp.Or(info.Config.MaxRequestBatch, math.MaxInt), maxBytes: cmp.Or(info.Config.MaxRequestMaxBytes, maxPullBytes),
	}
	p.sub, err = conn.ChanSubscribe(conn.NewInbox()+".*", p.arrived)
	return p, err
}

// fetch returns the messages that have arrived, without waiting for the pull to be complete.
func (p *puller) fetch(ctx context.Context, limit int) ([]*natsgo.Msg, error) {
	if p.open == nil && len(p.arrived) == 0 {
		if err := p.request(limit); err != nil {
			return nil, err
		}
	}
	return p.await(ctx)
}

func (p *puller) request(limit int) error {
	p.requests++
	next := &pull{
		reply: strings.TrimSuffix(p.sub.Subject, "*") + strconv.Itoa(p.requests), started: time.Now(),
		batch: min(limit, p.maxBatch), bytes: min(p.budget, p.maxBytes), single: p.oversized,
	}
	if next.single {
		next.batch = 1
		next.bytes = 0
	}
	body, err := json.Marshal(map[string]int64{"batch": int64(next.batch), "max_bytes": int64(next.bytes), "expires": int64(pullWait)})
	if err != nil {
		return err
	}
	p.open = next
	p.oversized = false
	p.idle = false
	return p.conn.PublishRequest(p.subject, next.reply, body)
}

func (p *puller) await(ctx context.Context) (msgs []*natsgo.Msg, err error) {
	select {
	case <-ctx.Done():
		return nil, ctx.Err()
	case <-time.After(pullWait + slowPull):
		// The request is lost or the link is slow. What the server has sent precedes its pong.
		if err = broker.Within(ctx, p.conn.FlushWithContext); err == nil && len(p.arrived) == 0 {
			p.open = nil
		}
		return nil, err
	case msg := <-p.arrived:
		for ; ; msg = <-p.arrived {
			if msg.Reply != "" { // only stored messages can be acknowledged
				msgs = append(msgs, msg)
				p.count(msg)
			} else if err := p.status(msg); err != nil && len(msgs) == 0 {
				return nil, err // after messages, the next request meets the error again
			}
			if len(p.arrived) == 0 {
				return msgs, nil
			}
		}
	}
}

func (p *puller) count(msg *natsgo.Msg) {
	p.idle = false
	if open := p.open; open != nil {
		open.batch--
		open.bytes -= msg.Size()
		open.served = true
		if open.batch == 0 || open.bytes <= 0 {
			p.finish(open.bytes <= 0)
		}
	}
}

// status handles the reply that ends a request. The server has one code for all conflicts.
func (p *puller) status(msg *natsgo.Msg) error {
	if p.open == nil || msg.Subject != p.open.reply {
		return nil
	}
	code, text := msg.Header.Get("Status"), msg.Header.Get("Description")
	switch {
	case code == "408" || code == "404":
		p.idle = !p.open.served
		p.finish(false)
	case code == "409" && strings.Contains(text, "Exceeds MaxBytes"):
		p.oversized = !p.open.served
		p.finish(p.open.served)
	case code == "409" && strings.Contains(text, "Batch Completed"):
		// In a cluster this can overtake the last messages, which wait for replication. They end the pull.
	default:
		p.open = nil
		return fmt.Errorf("pull from %s: status %s %s", p.subject, code, text)
	}
	return nil
}

func (p *puller) finish(usedBudget bool) {
	if took := time.Since(p.open.started); took > slowPull {
		p.budget = max(p.budget/2, minPullBytes)
	} else if usedBudget && took < slowPull/2 {
		p.budget = min(p.budget*2, maxPullBytes)
	}
	p.open = nil
}

// close waits for the open request to end, and returns the messages that were not fetched.
func (p *puller) close(ctx context.Context) (rest []*natsgo.Msg) {
	for (p.open != nil || len(p.arrived) > 0) && p.conn.IsConnected() {
		msgs, err := p.await(ctx)
		rest = append(rest, msgs...)
		if err != nil {
			break
		}
	}
	_ = p.sub.Unsubscribe() // it fails only on a closed connection
	return rest
}
