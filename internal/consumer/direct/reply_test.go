package direct_test

import (
	"context"
	"errors"
	"testing"
	"testing/synctest"
	"time"

	"github.com/capbus/gocap/internal/consumer/attempt"
	"github.com/capbus/gocap/internal/consumer/internal/testrig"
	"github.com/capbus/gocap/storage"
	"github.com/capbus/gocap/subscribe"
	"github.com/capbus/gocap/transport"
)

// TestWithoutAnInboxTheReplyIsWrittenBeforeTheAck: one that cannot be written is
// a failed attempt, and all that a message gets have one id.
func TestWithoutAnInboxTheReplyIsWrittenBeforeTheAck(t *testing.T) {
	t.Parallel()
	synctest.Test(t, func(t *testing.T) {
		b := newRetryBroker()
		var ids []string
		testrig.Running(t, func(c *testrig.Config) {
			onBroker(b)(c)
			testrig.Replying(func(ctx context.Context, out attempt.Outgoing) error {
				ids = append(ids, out.ID)
				if acked, _ := b.ended(); len(acked) == len(ids) {
					t.Errorf("acked %v before the answer was written", acked)
				}
				switch len(ids) {
				case 1:
					return errors.New("no disk")
				case 2, 3: // written, but the ack comes to nothing
					b.cut()
					<-ctx.Done()
				}
				return nil
			})(c)
		}, subscribe.Reply("t", func(context.Context, string) (string, error) { return "a", nil }, quick()))
		for _, id := range []string{"1", "2"} {
			b.put(&queued{msg: &transport.Message{ID: id, Topic: "t", Body: []byte(`""`), Headers: testrig.Wanting("a")}})
			testrig.Elapse(time.Hour)
		}
		if acked, _ := b.ended(); len(acked) != 2 || len(ids) != 5 {
			t.Fatalf("acked %v, answers %v", acked, ids)
		}
		for i, id := range ids {
			if _, err := storage.ParseID(id); err != nil || (id == ids[0]) != (i < 4) {
				t.Errorf("answers %v: %v", ids, err)
			}
		}
	})
}

// TestMessagesOfTwoTopicsMayShareAnID, as in the inbox: each has its own answer.
func TestMessagesOfTwoTopicsMayShareAnID(t *testing.T) {
	t.Parallel()
	synctest.Test(t, func(t *testing.T) {
		b := newRetryBroker()
		ids := map[string]bool{}
		testrig.Running(t, func(c *testrig.Config) {
			onBroker(b)(c)
			testrig.Replying(func(_ context.Context, out attempt.Outgoing) error { ids[out.ID] = true; return nil })(c)
		}, subscribe.Reply("t.*", func(context.Context, string) (string, error) { return "a", nil }, quick()))
		for _, topic := range []string{"t.one", "t.two"} {
			b.put(&queued{msg: &transport.Message{ID: "1", Topic: topic, Body: []byte(`""`), Headers: testrig.Wanting("a")}})
			testrig.Elapse(time.Minute)
		}
		if len(ids) != 2 {
			t.Errorf("answers have the ids %v", ids)
		}
	})
}
