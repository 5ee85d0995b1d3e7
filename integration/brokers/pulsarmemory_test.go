//go:build pulsar

package brokers

import (
	"context"
	"errors"
	"runtime"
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
	declare(t, tr, "g", "scan")
	body := strings.Repeat("x", 1<<20)
	for range backlog {
		harness.Must(t, errors.Join(tr.Send(t.Context(), []*transport.Message{newMessage("scan", body)})...))
	}
	before := liveHeapMiB()
	delivered := make(chan struct{})
	signal := sync.OnceFunc(func() { close(delivered) })
	var running sync.WaitGroup
	t.Cleanup(running.Wait)
	running.Go(func() {
		src := transport.Source{Group: "g.v1", Topics: []string{"scan"}, Window: 512}
		if err := tr.Receive(t.Context(), src, func(context.Context, []transport.Delivery) { signal() }); err != nil {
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
}
