package captest_test

import (
	"context"
	"slices"
	"sync"
	"testing"
	"testing/synctest"
	"time"

	"github.com/capbus/gocap/cap"
	"github.com/capbus/gocap/cap/captest"
	"github.com/capbus/gocap/subscribe"
)

// topicLog records the topics of the messages that have succeeded.
type topicLog struct {
	mu     sync.Mutex
	topics []string
}

func (l *topicLog) handle(_ context.Context, m *cap.Message) error {
	l.mu.Lock()
	defer l.mu.Unlock()
	l.topics = append(l.topics, m.Topic)
	return nil
}

func (l *topicLog) want(t *testing.T, topics ...string) {
	t.Helper()
	l.mu.Lock()
	defer l.mu.Unlock()
	if !slices.Equal(l.topics, topics) {
		t.Errorf("handled %q, want %q", l.topics, topics)
	}
}

func publishWithOneKey(t *testing.T, bus *cap.Bus, topics ...string) {
	t.Helper()
	for _, topic := range topics {
		if err := bus.Publish(t.Context(), cap.NoTx, topic, 1, cap.WithKey("k")); err != nil {
			t.Fatal(err)
		}
	}
}

func TestDrainPassesOverOnlyTheMessagesBehindASibling(t *testing.T) {
	t.Parallel()
	synctest.Test(t, func(t *testing.T) {
		var log topicLog
		place := func(ctx context.Context, m *cap.Message) error {
			if info, _ := cap.InfoFromContext(ctx); info.Attempt == 1 {
				return subscribe.RetryAfter(time.Hour, context.DeadlineExceeded)
			}
			return log.handle(ctx, m)
		}
		mail := func(ctx context.Context, m *cap.Message) error {
			time.Sleep(5 * time.Second)
			return log.handle(ctx, m)
		}
		bus := captest.New(t, subscribe.To("placed", place), subscribe.To("cancelled", log.handle), subscribe.To("mail", mail, subscribe.Ordered()))
		publishWithOneKey(t, bus, "placed", "cancelled", "mail")
		captest.Drain(t, bus)
		log.want(t, "mail")
		captest.Advance(t, bus, 2*time.Hour)
		log.want(t, "mail", "placed", "cancelled")
	})
}

func TestDisturbLetsNoSiblingOvertake(t *testing.T) {
	t.Parallel()
	captest.Disturb(t, func(t *testing.T) {
		t.Helper()
		synctest.Test(t, func(t *testing.T) {
			var log topicLog
			bus := captest.New(t, subscribe.To("placed", log.handle), subscribe.To("paid", log.handle), subscribe.To("cancelled", log.handle))
			began := time.Now()
			publishWithOneKey(t, bus, "placed", "paid", "cancelled")
			captest.RequireHandled(t, bus)
			log.topics = slices.Compact(log.topics) // a repeated call
			log.want(t, "placed", "paid", "cancelled")
			if took := time.Since(began); took > 5*time.Second {
				t.Errorf("the run has waited for %v", took)
			}
		})
	})
}
