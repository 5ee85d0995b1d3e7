package processor_test

import (
	"context"
	"fmt"
	"slices"
	"sync/atomic"
	"testing"
	"testing/synctest"
	"time"

	"github.com/capbus/gocap/internal/util/backoff"
	"github.com/capbus/gocap/storage"
	"github.com/capbus/gocap/transport"
)

// sharedLink is a network whose rate is divided among the sends in flight. A send that takes
// more than ten seconds confirms nothing.
type sharedLink struct {
	rate, sending, largest atomic.Int64
}

func (l *sharedLink) send(ctx context.Context, msgs []*transport.Message) []error {
	const tick = 10 * time.Millisecond
	var left int64
	for _, m := range msgs {
		left += int64(len(m.Body))
	}
	l.largest.Store(max(left, l.largest.Load()))
	l.sending.Add(1)
	defer l.sending.Add(-1)
	for end := time.Now().Add(10 * time.Second); left > 0; left -= l.rate.Load() / l.sending.Load() / int64(time.Second/tick) {
		if ctx.Err() != nil || time.Now().After(end) {
			return slices.Repeat([]error{transport.ErrUnavailable}, len(msgs))
		}
		time.Sleep(tick)
	}
	return make([]error, len(msgs))
}

func (s *sender) publishSized(n int, topic string, size int) []storage.ID {
	recs := make([]*storage.Record, n)
	for i := range recs {
		recs[i] = record(topic, s.renewer.Current().Number())
		recs[i].Body = make([]byte, size)
	}
	return s.append(recs...)
}

func (s *sender) allSent(ids []storage.ID) bool {
	rows := s.all()
	return !slices.ContainsFunc(ids, func(id storage.ID) bool { return rows[id].Status != storage.Succeeded })
}

func TestBacklogDrainsOverASlowLink(t *testing.T) {
	t.Parallel()
	for name, c := range map[string]struct{ rate, topics, each, size int }{
		"one topic":                       {2_500_000, 1, 300, 100_000},
		"one topic on a very slow link":   {100_000, 1, 100, 100_000},
		"many topics":                     {250_000, 20, 15, 100_000},
		"messages that only fit by turns": {2_500_000, 8, 1, 4_000_000},
	} {
		t.Run(name, func(t *testing.T) {
			t.Parallel()
			synctest.Test(t, func(t *testing.T) {
				s, link := newSender(t, time.Second, nil), new(sharedLink)
				link.rate.Store(int64(c.rate))
				s.b.send = link.send
				var ids []storage.ID
				for topic := range c.topics {
					ids = append(ids, s.publishSized(c.each, fmt.Sprint("t", topic), c.size)...)
				}
				s.start()
				ideal := time.Duration(len(ids)*c.size/c.rate) * time.Second
				time.Sleep(2*ideal + 30*time.Second)
				if !s.allSent(ids) {
					t.Errorf("the backlog is not sent after %d sends of %d messages", len(s.b.log()), len(ids))
				}
			})
		})
	}
}

func TestSendsGrowAgainOnAFastLink(t *testing.T) {
	t.Parallel()
	synctest.Test(t, func(t *testing.T) {
		s, link := newSender(t, time.Second, nil), new(sharedLink)
		link.rate.Store(20_000)
		s.b.send = link.send
		ids := s.publishSized(500, "a", 20_000)
		s.start()
		time.Sleep(2 * time.Minute)
		link.largest.Store(0)
		time.Sleep(time.Minute)
		if got := link.largest.Load(); got == 0 || got > 100_000 {
			t.Errorf("the largest send on the slow link has %d bytes", got)
		}
		link.rate.Store(1 << 30)
		time.Sleep(time.Minute)
		if got := link.largest.Load(); got < 1_000_000 || got > 1<<20 || !s.allSent(ids) {
			t.Errorf("the largest send on the fast link has %d bytes; all sent: %v", got, s.allSent(ids))
		}
	})
}

func TestHangingTopicDoesNotDelayLargeMessagesOfOthers(t *testing.T) {
	t.Parallel()
	synctest.Test(t, func(t *testing.T) {
		s := newSender(t, time.Second, nil)
		s.b.answer = func(ctx context.Context, m *transport.Message) error {
			if m.Topic == "hangs" {
				<-ctx.Done()
				return transport.ErrUnavailable
			}
			return nil
		}
		s.publishSized(4, "hangs", 2<<20)
		s.start()
		time.Sleep(90 * time.Second)
		ids := s.publishSized(4, "works", 2<<20)
		time.Sleep(2 * time.Second)
		if !s.allSent(ids) {
			t.Error("the other topic waits")
		}
	})
}

func TestManyHangingTopicsLeaveSendersForOthers(t *testing.T) {
	t.Parallel()
	synctest.Test(t, func(t *testing.T) {
		s := newSender(t, time.Second, nil)
		s.b.answer = func(ctx context.Context, m *transport.Message) error {
			if m.Topic == "works" {
				return nil
			}
			backoff.Sleep(ctx, 10*time.Second)
			return transport.ErrBusy
		}
		for topic := range 40 {
			s.publishSized(1, fmt.Sprint("hangs", topic), 70_000)
		}
		s.start()
		time.Sleep(time.Minute)
		ids := s.publish(1, "works")
		time.Sleep(20 * time.Second)
		if !s.allSent(ids) {
			t.Error("the other topic waits")
		}
	})
}
