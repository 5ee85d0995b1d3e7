package processor_test

import (
	"context"
	"errors"
	"io"
	"sync"
	"testing"
	"time"

	"github.com/capbus/gocap/internal/engine"
	"github.com/capbus/gocap/internal/message/wire"
	"github.com/capbus/gocap/processor"
	"github.com/capbus/gocap/storage"
	"github.com/capbus/gocap/storage/memstore"
	"github.com/capbus/gocap/transport"
)

// sink takes every message at once.
type sink struct{ broker }

func (*sink) Send(_ context.Context, msgs []*transport.Message) []error {
	return make([]error, len(msgs))
}

// BenchmarkRelay is the way of a message from the table, in memory, to a transport
// that takes everything, and back: one operation is one message.
func BenchmarkRelay(b *testing.B) {
	s := memstore.New(memstore.Config{})
	log := quietLog(io.Discard)
	renewer := engine.NewRenewer(s, storage.Instance{Box: storage.Outbox, Version: "v1", Lease: time.Minute}, log.Log)
	if err := renewer.Join(b.Context()); err != nil {
		b.Fatal(err)
	}
	id := record("order.paid", 0).ID.String()
	headers := wire.EncodeHeaders(map[string]string{
		transport.HeaderID: id, transport.HeaderTopic: "order.paid", transport.HeaderType: "OrderPaid", transport.HeaderCorrelationID: id,
		transport.HeaderCorrelation: "0", transport.HeaderSentTime: "2026-01-02T03:04:05.123456789Z",
	})
	for left := b.N; left > 0; left -= 500 {
		recs := make([]*storage.Record, min(left, 500))
		for i := range recs {
			recs[i] = record("order.paid", renewer.Current().Number())
			recs[i].Headers, recs[i].Body = headers, make([]byte, 256)
		}
		tx, err := s.Begin(b.Context())
		if err == nil {
			err = errors.Join(tx.Append(b.Context(), recs...), tx.Commit())
		}
		if err != nil {
			b.Fatal(err)
		}
	}
	left, sent := b.N, make(chan struct{})
	d, retry := processor.NewDispatcher(processor.DispatcherConfig{
		Transport: &sink{}, Log: log, KeepSent: time.Hour, SendWindow: 2000, BatchSize: 500, SendTimeout: time.Minute,
		Policy: engine.Policy{Count: 3, Interval: time.Minute, KeepFailed: time.Hour},
		Trace: &processor.Trace{Settled: func(*storage.Record, storage.Outcome, bool) {
			if left--; left == 0 { // they come one after another
				close(sent)
			}
		}},
	}, renewer, time.Second)
	ctx, cancel := context.WithCancel(b.Context())
	var loops sync.WaitGroup
	b.ReportAllocs()
	b.ResetTimer()
	loops.Go(func() { d.Run(ctx, ctx, ctx) })
	loops.Go(func() { retry.Run(ctx) })
	<-sent
	b.StopTimer()
	cancel()
	loops.Wait()
	if err := renewer.Leave(context.WithoutCancel(ctx)); err != nil {
		b.Fatal(err)
	}
}
