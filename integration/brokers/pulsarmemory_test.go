//go:build pulsar

package brokers

import (
	"context"
	"errors"
	"runtime"
	"slices"
	"strings"
	"sync"
	"testing"
	"time"

	"github.com/capbus/gocap/integration/internal/harness"
	"github.com/capbus/gocap/internal/testkit/testwait"
	"github.com/capbus/gocap/transport"
	"github.com/capbus/gocap/transport/pulsar"
)

func liveHeapMiB() int {
	var stats runtime.MemStats
	runtime.GC()
	runtime.ReadMemStats(&stats)
	return int(stats.HeapAlloc >> 20)
}

func TestPulsarPrefetchesLittleOfALargeBacklog(t *testing.T) { //nolint:paralleltest // it measures the heap
	const backlog = 500
	tr := newPulsarSpace(t).open(nil, pulsar.Config{})
	src := transport.Source{Group: "g.v1", Topics: []string{"scan"}, Window: 512, Ordered: true}
	harness.Must(t, tr.Declare(t.Context(), src))
	body := strings.Repeat("x", 1<<20)
	var sent []string
	for range backlog {
		m := newMessage("scan", body)
		m.Headers[transport.HeaderKey] = "k"
		harness.Must(t, errors.Join(tr.Send(t.Context(), []*transport.Message{m})...))
		sent = append(sent, m.ID)
	}
	before := liveHeapMiB()
	delivered, measured := make(chan struct{}), make(chan struct{})
	signal := sync.OnceFunc(func() { close(delivered) })
	var acked harness.Journal
	deliver := func(ctx context.Context, batch []transport.Delivery) {
		signal()
		select {
		case <-measured:
		case <-ctx.Done():
			return
		}
		for _, d := range batch {
			if id := d.Message().ID; d.Ack() == nil && acked.Count(id) == 0 {
				acked.Add(id)
			}
		}
	}
	var running sync.WaitGroup
	t.Cleanup(running.Wait)
	running.Go(func() {
		if err := tr.Receive(t.Context(), src, deliver); !errors.Is(err, transport.ErrUnavailable) {
			t.Errorf("the first receiver has ended with %v", err)
		}
		if err := tr.Receive(t.Context(), src, deliver); err != nil {
			t.Error(err)
		}
	})
	testwait.Receive(t, "a delivery", delivered)
	peak := 0
	for calm := 0; calm < 10; calm++ {
		time.Sleep(300 * time.Millisecond)
		if now := liveHeapMiB() - before; now > peak {
			peak = now
			calm = 0
		}
	}
	t.Logf("the heap has grown by %d MiB", peak)
	if peak > backlog/2 {
		t.Error("the receiver keeps most of the backlog in memory")
	}
	close(measured)
	acked.Wait(t, backlog)
	if !slices.Equal(acked.Entries(), sent) {
		t.Error("the messages have lost their order")
	}
}
