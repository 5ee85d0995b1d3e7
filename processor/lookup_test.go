package processor_test

import (
	"context"
	"sync"
	"testing"
	"testing/synctest"
	"time"

	"github.com/capbus/gocap/processor"
	"github.com/capbus/gocap/storage"
	"github.com/capbus/gocap/transport"
)

// TestRowsOfFormerLeaseAreTakenOver: the lease was lost between publish and
// commit.
func TestRowsOfFormerLeaseAreTakenOver(t *testing.T) {
	t.Parallel()
	synctest.Test(t, func(t *testing.T) {
		s, wr := prompt(t, nil), &probed{}
		old := s.ownerID()
		rec := record("a", old)
		s.waker.Watch(wr, processor.Written{Owner: old, IDs: []storage.ID{rec.ID}})
		s.lose(t.Context())
		time.Sleep(time.Second)
		if s.ownerID() == old {
			t.Fatal("the owner ID is the same")
		}
		s.append(rec)
		wr.ended.Store(true)
		time.Sleep(30 * time.Millisecond)
		synctest.Wait()
		if s.b.count("a") != 1 {
			t.Error("the message has not left")
		}
	})
}

// TestWithoutCapacityRowsAreFoundLater, as soon as there is some, in the order of
// the table and without a scan forevery one of them.
func TestWithoutCapacityRowsAreFoundLater(t *testing.T) {
	t.Parallel()
	synctest.Test(t, func(t *testing.T) {
		s := newSender(t, time.Minute, func(cfg *processor.DispatcherConfig) { cfg.SendWindow, cfg.BatchSize = 20, 20 })
		release := make(chan struct{})
		s.b.answer = func(context.Context, *transport.Message) error {
			<-release
			return nil
		}
		s.publish(18, "first")
		s.start()
		time.Sleep(time.Second)
		for _, topic := range []string{"second", "third"} { // the reserve
			s.waker.Committed(processor.Written{Owner: s.ownerID(), IDs: s.publish(1, topic)})
		}
		time.Sleep(time.Second)
		s.seen()
		for range 500 {
			s.waker.Committed(processor.Written{Owner: s.ownerID(), IDs: s.publish(1, "later")})
			time.Sleep(10 * time.Millisecond)
		}
		if n := len(s.seen()); n != 0 {
			t.Errorf("%d polls though there is no capacity", n)
		}
		close(release)
		time.Sleep(10 * time.Millisecond)
		synctest.Wait()
		if n := s.b.count("later"); n != 500 {
			t.Errorf("%d of 500 messages have left", n)
		}
		if n := len(s.seen()); n > 150 {
			t.Errorf("%d polls for 500 rows in batches of 20", n)
		}
	})
}

// TestARowThatWaitsForItsRetryIsLeftAlone: it failed before the waker polled.
func TestARowThatWaitsForItsRetryIsLeftAlone(t *testing.T) {
	t.Parallel()
	synctest.Test(t, func(t *testing.T) {
		s := prompt(t, func(cfg *processor.DispatcherConfig) { cfg.Policy.Interval = time.Hour })
		s.b.set(func(b *broker) { b.answer = always(transport.ErrRejected) })
		list := s.publish(1, "a")
		s.retry.Kick()
		time.Sleep(time.Millisecond)
		s.waker.Committed(processor.Written{Owner: s.ownerID(), IDs: list})
		s.waker.Watch(plainWriter{}, processor.Written{Owner: s.ownerID(), IDs: list})
		time.Sleep(20 * time.Second)
		if n := s.b.count("a"); n != 1 {
			t.Errorf("%d attempts, want 1 in the hour", n)
		}
	})
}

// TestManyCommitsAtOnceDoNotExceedTheWindow.
func TestManyCommitsAtOnceDoNotExceedTheWindow(t *testing.T) {
	t.Parallel()
	synctest.Test(t, func(t *testing.T) {
		s := prompt(t, func(cfg *processor.DispatcherConfig) { cfg.SendWindow = 100 })
		release := make(chan struct{})
		s.b.set(func(b *broker) {
			b.answer = func(context.Context, *transport.Message) error {
				<-release
				return nil
			}
		})
		for range 20 {
			s.waker.Committed(processor.Written{Owner: s.ownerID(), IDs: s.publish(30, "a")})
		}
		time.Sleep(100 * time.Millisecond)
		if n := s.d.InFlight().Len(); n > 100 || n < 75 {
			t.Errorf("%d rows in flight, the window is 100", n)
		}
		close(release)
		time.Sleep(100 * time.Millisecond)
		if n := s.b.count("a"); n != 600 {
			t.Errorf("%d of 600 messages have left", n)
		}
	})
}

// TestAWindowSmallerThanATransaction: it is found all the same.
func TestAWindowSmallerThanATransaction(t *testing.T) {
	t.Parallel()
	synctest.Test(t, func(t *testing.T) {
		s := prompt(t, func(cfg *processor.DispatcherConfig) { cfg.SendWindow = 10 })
		s.waker.Committed(processor.Written{Owner: s.ownerID(), IDs: s.publish(100, "a")})
		time.Sleep(10 * time.Millisecond)
		synctest.Wait()
		if n := s.b.count("a"); n != 100 {
			t.Errorf("%d of 100 messages have left", n)
		}
	})
}

// TestAClosedWakerDoesNothing: publishing goes on after Stop.
func TestAClosedWakerDoesNothing(t *testing.T) {
	t.Parallel()
	synctest.Test(t, func(t *testing.T) {
		s, wr := prompt(t, nil), &probed{}
		number := s.ownerID()
		s.waker.Watch(wr, processor.Written{Owner: number, IDs: s.publish(1, "a")})
		s.endTake()
		<-s.done
		var wg sync.WaitGroup
		for range 10 {
			wg.Go(func() {
				s.waker.Watch(&probed{}, processor.Written{Owner: number, IDs: []storage.ID{{1}}})
				s.waker.Watch(plainWriter{}, processor.Written{Owner: number, IDs: []storage.ID{{2}}})
				s.waker.Committed(processor.Written{Owner: number, IDs: []storage.ID{{3}}})
			})
		}
		wg.Wait()
		before := wr.asked.Load()
		time.Sleep(time.Minute)
		if wr.asked.Load() != before || s.pollsByID() != 0 {
			t.Error("it goes on after its end")
		}
	})
}
