package security

import (
	"bytes"
	"context"
	"fmt"
	"runtime"
	"runtime/debug"
	"sync"
	"testing"
	"time"

	amqp091 "github.com/rabbitmq/amqp091-go"

	"github.com/capbus/gocap/cap"
	"github.com/capbus/gocap/integration/internal/harness"
	"github.com/capbus/gocap/internal/testkit/testenv"
	"github.com/capbus/gocap/internal/testkit/testwait"
	"github.com/capbus/gocap/storage/memstore"
	"github.com/capbus/gocap/transport"
	"github.com/capbus/gocap/transport/memqueue"
)

// A hostile message is what a malicious sender can put into a queue. limit is how much the
// heap may grow for it, beside the message itself: a few copies.
type hostile struct {
	name    string
	headers map[string]string
	raw     amqp091.Table // instead of headers, where the broker has types
	body    []byte
	handled bool
	limit   int // MiB
}

func deep(n int) []byte {
	return append(bytes.Repeat([]byte("["), n), bytes.Repeat([]byte("]"), n)...)
}

func manyHeaders(n int) map[string]string {
	h := make(map[string]string, n)
	for i := range n {
		h[fmt.Sprint("k", i)] = "v"
	}
	return h
}

func hostiles() []hostile {
	return []hostile{
		{name: "deep arrays", body: deep(100_000), limit: 32},
		{name: "deep objects", body: bytes.Repeat([]byte(`{"a":`), 300_000), limit: 50},
		{name: "10 MiB", body: append(append([]byte{'"'}, bytes.Repeat([]byte("x"), 10<<20)...), '"'), handled: true, limit: 200},
		{name: "10 MiB without an end", body: append([]byte("["), bytes.Repeat([]byte("1,"), 5<<20)...), limit: 200},
		{name: "nothing but NUL", body: make([]byte, 1<<20), limit: 32},
	}
}

// heapPeak measures the largest heap until it is called.
func heapPeak() (peak func() int) {
	runtime.GC()
	var before, ms runtime.MemStats
	runtime.ReadMemStats(&before)
	done, highest := make(chan struct{}), uint64(0)
	var sampling sync.WaitGroup
	sampling.Go(func() {
		tick := time.NewTicker(5 * time.Millisecond)
		defer tick.Stop()
		for {
			select {
			case <-done:
				return
			case <-tick.C:
				runtime.ReadMemStats(&ms)
				highest = max(highest, ms.HeapAlloc)
			}
		}
	})
	return func() int {
		close(done)
		sampling.Wait()
		return int(highest>>20) - int(before.HeapAlloc>>20)
	}
}

// TestHostileMessages: each costs bounded memory, is handled or fails permanently, and
// blocks no other message. Not parallel: it measures the heap.
func TestHostileMessages(t *testing.T) { //nolint:paralleltest // see above
	testenv.Full(t)
	// Keep garbage from counting as growth.
	defer debug.SetGCPercent(debug.SetGCPercent(20))
	t.Run("memqueue", func(t *testing.T) { //nolint:paralleltest // as above
		q := memqueue.New(memqueue.Config{})
		all := append(hostiles(), hostile{name: "300,000 headers", headers: manyHeaders(300_000), body: []byte("1"), limit: 300})
		endure(t, q, "v1", all, func(id string, h hostile) {
			m := &transport.Message{ID: id, Topic: "t", Headers: map[string]string{}, Body: h.body}
			if h.headers != nil {
				m.Headers = h.headers
			}
			harness.Must(t, q.InjectTo("g.v1", m))
		})
	})
	t.Run("rabbitmq", func(t *testing.T) { //nolint:paralleltest // as above
		r := harness.NewRabbit(t)
		nested := any(int32(1)) // deeper than the client reads
		for range 1000 {
			nested = []any{nested}
		}
		many := amqp091.Table{}
		for i := range 10_000 {
			many[fmt.Sprint("k", i)] = byte(1)
		}
		deaths := []any{amqp091.Table{"queue": r.Queue("g"), "reason": "rejected", "count": int64(-1 << 63)}}
		all := append(hostiles()[:3],
			hostile{name: "more headers than MaxReceivedHeaders", raw: many, body: []byte("1"), limit: 64},
			hostile{name: "nested headers", raw: amqp091.Table{"n": nested}, body: []byte("1"), handled: true, limit: 64},
			hostile{name: "deaths of its own", raw: amqp091.Table{"x-death": deaths}, body: []byte("1"), handled: true, limit: 64},
		)
		endure(t, r.Transport, r.Version, all, func(id string, h hostile) {
			r.WithChannel(t, func(ch *amqp091.Channel) {
				r.Put(t, ch, "t", amqp091.Publishing{MessageId: id, Headers: h.raw, Body: h.body})
			})
		})
	})
}

// endure puts each message between two others.
func endure(t *testing.T, tr transport.Transport, version string, all []hostile, send func(id string, h hostile)) {
	t.Helper()
	var got, failed harness.Journal
	note := func(ctx context.Context, _ any) error {
		info, _ := cap.InfoFromContext(ctx)
		got.Add(info.Message.ID)
		return nil
	}
	harness.StartBus(t, memstore.New(memstore.Config{}), tr, harness.WithSubscriptions(harness.Subscribe("t", note)), func(o *cap.Options) {
		o.Version = version
		o.FailedThresholdCallback = func(_ context.Context, info cap.FailedInfo) {
			if why := info.LastError; why == "" || len(why) > 200 {
				t.Errorf("an error says %.300s", why)
			}
			failed.Add(info.Message.ID)
		}
	})
	for i, h := range all {
		before, id, after := fmt.Sprint("before ", i), fmt.Sprint("hostile ", i), fmt.Sprint("after ", i)
		peak := heapPeak()
		for _, m := range []string{before, id, after} {
			what := h
			if m != id {
				what = hostile{body: []byte("1")}
			}
			send(m, what)
		}
		testwait.Eventually(t, h.name+": it is handled or refused, and so are those beside it", func() bool {
			return got.Count(before) == 1 && got.Count(after) == 1 && got.Count(id)+failed.Count(id) == 1
		})
		grown := peak()
		t.Logf("%s: the heap has grown by %d MiB", h.name, grown)
		if grown > h.limit {
			t.Errorf("%s: the heap has grown by %d MiB, want at most %d", h.name, grown, h.limit)
		}
		if handled := got.Count(id) == 1; handled != h.handled {
			t.Errorf("%s: handled %t, want %t", h.name, handled, h.handled)
		}
	}
}
