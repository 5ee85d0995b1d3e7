package transporttest

import (
	"context"
	"fmt"
	"strconv"
	"sync"
	"sync/atomic"

	"github.com/capbus/gocap/transport"
)

func firstKeyCases() []testCase {
	return []testCase{{
		name: "a source that may be ordered keeps its order from the first key",
		why: "MayOrder: a Receive that calls KeepsKeys keeps the order of each key. Any other is ended at its first key, " +
			"which stays unanswered, and is repeated with Ordered; the order then includes what was returned.",
		needs: func(tr transport.Transport) bool { return claimsSingle(tr) || tr.Traits().Partitioned },
		run:   checkFirstKey,
	}}
}

const firstKeyTopic = "keyed.a"

// firstKey has receivers that behave as those of a bus with the default order.
type firstKey struct {
	e       *env
	elected chan struct{} // has a token while a receiver is elected
	delayed atomic.Bool   // the first key has been held back

	mu      sync.Mutex
	next    map[string]int // by key
	arrived int
}

func checkFirstKey(e *env) {
	const keys, rounds = 6, 5
	f := &firstKey{e: e, elected: make(chan struct{}, 1), next: map[string]int{}}
	receivers := make([]*receiver, 2)
	for i := range receivers {
		receivers[i] = f.start(false)
		receivers[i].sync()
	}
	sending := f.sendRound(0, keys)
	sent := 1
	for overdue := e.after(); f.count() < keys*rounds; e.pause() {
		select {
		case <-overdue:
			e.Fatalf("only %d of %d messages arrived in order within %v", f.count(), keys*rounds, e.wait)
		default:
		}
		if sent < rounds && isClosed(sending.done) {
			sending = f.sendRound(sent, keys)
			sent++
		}
		for i, r := range receivers {
			if isClosed(r.done) {
				receivers[i] = f.start(true)
			}
		}
	}
	sending.stored()
}

func (f *firstKey) start(ordered bool) *receiver {
	var keepsKeys atomic.Bool
	var ending atomic.Bool
	r := f.e.prepareSource(transport.Source{
		Group: f.e.group("g"), Topics: []string{firstKeyTopic}, Window: 4, Ordered: ordered, MayOrder: true,
		KeepsKeys: func() { keepsKeys.Store(true) }, Elect: f.elect,
	})
	r.again = ordered // a broker may refuse it until the competing receiver has ended
	r.inDeliver = func(_ context.Context, d *delivery) {
		if !f.delayed.Swap(true) {
			for range 20 { // later messages have time to overtake it
				f.e.pause()
			}
		}
		if ending.Load() || !ordered && !keepsKeys.Load() {
			ending.Store(true)
			r.stopf()
			return
		}
		f.store(d)
	}
	r.run()
	return r
}

func (f *firstKey) elect(ctx context.Context, _ string, receive func(context.Context) error) error {
	select {
	case f.elected <- struct{}{}:
		defer func() { <-f.elected }()
		return receive(ctx)
	case <-ctx.Done():
		return ctx.Err()
	}
}

// store allows duplicates, which the inbox removes, but no gap.
func (f *firstKey) store(d *delivery) {
	f.mu.Lock()
	key := d.msg.Headers[transport.HeaderKey]
	if n, _ := strconv.Atoi(string(d.msg.Body)); n > f.next[key] {
		f.e.Errorf("key %s: message %d arrived before %d", key, n, f.next[key])
	} else if n == f.next[key] {
		f.next[key]++
		f.arrived++
	}
	f.mu.Unlock()
	d.ack()
}

func (f *firstKey) count() int {
	f.mu.Lock()
	defer f.mu.Unlock()
	return f.arrived
}

// sendRound sends one message of each key.
func (f *firstKey) sendRound(round, keys int) *result {
	msgs := make([]*transport.Message, keys)
	for i := range msgs {
		msgs[i] = f.e.message(firstKeyTopic, strconv.Itoa(round))
		msgs[i].Headers[transport.HeaderKey] = fmt.Sprint("key", i)
	}
	return f.e.send(msgs...)
}

func isClosed(c <-chan struct{}) bool {
	select {
	case <-c:
		return true
	default:
		return false
	}
}
