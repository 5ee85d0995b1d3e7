package direct_test

import (
	"context"
	"testing"
	"testing/synctest"
	"time"

	"github.com/capbus/gocap/internal/consumer/internal/testrig"
	"github.com/capbus/gocap/internal/message/wire"
	"github.com/capbus/gocap/subscribe"
	"github.com/capbus/gocap/transport"
)

func TestAReplayForAnotherGroupIsDropped(t *testing.T) {
	t.Parallel()
	for _, opts := range [][]subscribe.Option{nil, {quick()}} {
		synctest.Test(t, func(t *testing.T) {
			var handled testrig.Tally
			b := newRetryBroker()
			testrig.Running(t, onBroker(b), subscribe.To("t", func(_ context.Context, m *transport.Message) error {
				handled.Add(m.ID + m.Headers[wire.HeaderReplayFor])
				return nil
			}, opts...))
			for id, header := range map[string]string{"ours": "ours test", "theirs": "theirs search", "copied": "theirs search"} {
				b.put(&queued{msg: &transport.Message{ID: id, Topic: "t", Headers: map[string]string{wire.HeaderReplayFor: header}}})
			}
			testrig.Elapse(time.Second)
			if acked, _ := b.ended(); len(acked) != 3 || handled.Kinds() != 2 || handled.Of("ours")+handled.Of("copied") != 2 {
				t.Errorf("acknowledged %v, handled %v", acked, handled.Seen())
			}
		})
	}
}
