package wmadapter_test

import (
	"context"
	"errors"
	"runtime"
	"strconv"
	"sync/atomic"
	"testing"
	"testing/synctest"
	"time"

	"github.com/ThreeDotsLabs/watermill/message"

	"github.com/capbus/gocap/transport"
	"github.com/capbus/gocap/transport/wmadapter"
)

// A function of the user's that returns neither a subscriber nor an error must not
// end the process when the receiver does.
func TestNoSubscriberAndNoError(t *testing.T) {
	t.Parallel()
	tr := wmadapter.New(wmadapter.Config{Subscriber: wmadapter.PerTopic(func(string, string) (message.Subscriber, error) {
		return nil, nil //nolint:nilnil // the careless user
	})})
	wantError(t, tr.Receive(t.Context(), transport.Source{Group: "g", Topics: []string{"t"}, Window: 1}, nil), transport.ErrUnavailable, "returned nil")
}

// A subscription without a channel would be silent forever.
func TestNoChannelAndNoError(t *testing.T) {
	t.Parallel()
	synctest.Test(t, func(t *testing.T) {
		_, done := receiveFrom(t, nil)
		wantError(t, <-done, transport.ErrUnavailable, "no channel")
	})
}

// A subscriber need not end the context of a message when it has dealt with the ack:
// what was acked must not stay in memory for that.
func TestContextsThatDoNotEndKeepNothing(t *testing.T) { //nolint:paralleltest // it counts the memory of the process
	const n, size = 400, 256 << 10
	in := make(chan *message.Message)
	got, _ := receiveFrom(t, in)
	life, end := context.WithCancel(t.Context())
	defer end()
	before := heap()
	for range n {
		wm := message.NewMessage("1", make([]byte, size))
		wm.SetContext(life)
		in <- wm
		check(t, (<-got).Ack())
	}
	if kept := heap() - before; kept > n*size/2 {
		t.Errorf("%d MiB are kept of %d that were acked", kept>>20, n*size>>20)
	}
}

func heap() int64 {
	runtime.GC()
	var s runtime.MemStats
	runtime.ReadMemStats(&s)
	return int64(s.HeapAlloc) //nolint:gosec // it is no such size
}

// In an outage that a Publisher notices slowly, the time of a Send is over before each
// half has had its call: those cost no attempt, or an hour of it would end them all.
func TestSlowFailuresCostNoAttempts(t *testing.T) {
	t.Parallel()
	synctest.Test(t, func(t *testing.T) {
		tr := over(&foreign{publish: func(string, ...*message.Message) error {
			time.Sleep(700 * time.Millisecond)
			return errors.New("connection refused")
		}})
		for _, err := range tr.Send(t.Context(), many("t", 100)) {
			wantError(t, err, transport.ErrUnavailable, "")
		}
		time.Sleep(time.Second) // for the last call to return
	})
}

// What has not had its turn when the Send is over is not published any more.
func TestAfterTheEndNothingIsPublished(t *testing.T) {
	t.Parallel()
	var calls atomic.Int32
	tr := over(&foreign{publish: func(string, ...*message.Message) error { calls.Add(1); return nil }},
		func(c *wmadapter.Config) { c.BatchSize = 1 })
	ctx, end := context.WithCancel(t.Context())
	end()
	for _, err := range tr.Send(ctx, many("t", 40)) {
		wantError(t, err, transport.ErrUnavailable, "")
	}
	if calls.Load() != 0 {
		t.Errorf("%d calls of Publish", calls.Load())
	}
}

// A UUID says nothing where there is an id: a foreign program may use one for all.
func TestOneUUIDForManyMessages(t *testing.T) {
	t.Parallel()
	synctest.Test(t, func(t *testing.T) {
		in := make(chan *message.Message)
		got, _ := receiveFrom(t, in)
		_, reclaim := offer(t, in, message.Metadata{transport.HeaderID: "a"})
		d := <-got
		reclaim()
		check(t, d.Ack())
		offer(t, in, message.Metadata{transport.HeaderID: "b"})
		select {
		case d := <-got:
			check(t, d.Ack())
		default:
			t.Error("another message counts as the one that was acked")
		}
	})
}

func many(topic string, n int) []*transport.Message {
	msgs := make([]*transport.Message, n)
	for i := range msgs {
		msgs[i] = msg(topic, strconv.Itoa(i))
	}
	return msgs
}
