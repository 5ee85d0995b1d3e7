package consumer_test

import (
	"context"
	"testing"
	"testing/synctest"
	"time"

	"github.com/capbus/gocap/internal/message/wire"
	"github.com/capbus/gocap/subscribe"
	"github.com/capbus/gocap/transport"
)

func TestAReplayForAnotherGroupIsDropped(t *testing.T) {
	t.Parallel()
	for _, opts := range [][]subscribe.Option{nil, {quick()}} {
		synctest.Test(t, func(t *testing.T) {
			var handled tally
			b := newRetryBroker()
			running(t, onBroker(b), subscribe.To("t", func(_ context.Context, m *transport.Message) error {
				handled.add(m.ID + m.Headers[wire.HeaderReplayFor])
				return nil
			}, opts...))
			for id, header := range map[string]string{"ours": "ours test", "theirs": "theirs search", "copied": "theirs search"} {
				b.put(&queued{msg: &transport.Message{ID: id, Topic: "t", Headers: map[string]string{wire.HeaderReplayFor: header}}})
			}
			elapse(time.Second)
			if acked, _ := b.ended(); len(acked) != 3 || handled.kinds() != 2 || handled.of("ours")+handled.of("copied") != 2 {
				t.Errorf("acknowledged %v, handled %v", acked, handled.seen)
			}
		})
	}
}
