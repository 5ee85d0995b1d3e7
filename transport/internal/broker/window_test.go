package broker_test

import (
	"context"
	"sync"
	"testing"
	"testing/synctest"
	"time"

	"github.com/capbus/gocap/transport"
	"github.com/capbus/gocap/transport/internal/broker"
)

func TestReceiverBoundsItsWindowInBytes(t *testing.T) {
	t.Parallel()
	synctest.Test(t, func(t *testing.T) {
		const backlog, fitting = 100, 8
		body := make([]byte, broker.WindowBytes/fitting)
		fetched := 0
		receiver := broker.Receiver[int]{
			Fetch: func(ctx context.Context, _ int) ([]int, error) {
				if fetched == backlog {
					<-ctx.Done()
					return nil, nil
				}
				fetched++
				return []int{fetched}, nil
			},
			Decode:   func(int) *transport.Message { return &transport.Message{Body: body} },
			Ack:      func(context.Context, []int) error { return nil },
			Maintain: func(context.Context) error { return nil }, MaintainInterval: time.Hour,
			Release: func(context.Context, []int) {},
		}
		held := make(chan transport.Delivery, backlog)
		var running sync.WaitGroup
		t.Cleanup(running.Wait)
		running.Go(func() {
			_ = receiver.Run(t.Context(), transport.Source{Window: backlog}, func(_ context.Context, batch []transport.Delivery) {
				for _, d := range batch {
					held <- d
				}
			})
		})
		for left := backlog; left > 0; left-- {
			synctest.Wait()
			if want := min(left, fitting); len(held) != want {
				t.Fatalf("with %d messages left, %d are unanswered, want %d", left, len(held), want)
			}
			if err := (<-held).Ack(); err != nil {
				t.Fatal(err)
			}
		}
	})
}
