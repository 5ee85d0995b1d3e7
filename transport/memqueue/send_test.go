package memqueue_test

import (
	"context"
	"strings"
	"testing"
	"testing/synctest"
	"time"

	"github.com/capbus/gocap/transport"
	"github.com/capbus/gocap/transport/memqueue"
)

func TestStoredMeansAckedByEveryGroup(t *testing.T) {
	t.Parallel()
	synctest.Test(t, func(t *testing.T) {
		q := memqueue.New(memqueue.Config{})
		a, b := receive(t, q, "a", "t.*"), receive(t, q, "b", "t.x")
		res := send(t.Context(), q, message("t.x", "1"))
		must(t, a.next(t).Ack())
		pending(t, res)
		time.Sleep(time.Second)
		must(t, b.next(t).Ack())
		(<-res).want(t, time.Second, nil)
	})
}

func TestBatchWaitsForItsSlowestAndKeepsTheRest(t *testing.T) {
	t.Parallel()
	synctest.Test(t, func(t *testing.T) {
		q := memqueue.New(memqueue.Config{})
		a := receive(t, q, "a", "t.#")
		ctx, cancel := context.WithTimeout(t.Context(), 3*time.Second)
		defer cancel()
		res := send(ctx, q, message("t.x", "1"), message("other", "2"), message("t.y", "3"))
		must(t, a.next(t).Ack())
		held := a.next(t)
		(<-res).want(t, 3*time.Second, nil, transport.ErrUnroutable, transport.ErrUnavailable)
		// Too late for the Send, but the delivery is valid: it is stored here.
		must(t, held.Ack())
	})
}

func TestBusyGroupCostsNoAttempt(t *testing.T) {
	t.Parallel()
	synctest.Test(t, func(t *testing.T) {
		q := memqueue.New(memqueue.Config{})
		a := receive(t, q, "a", "t")
		for range 11 { // the window is 10: one stays in the queue
			send(t.Context(), q, message("t", "old"))
		}
		last := send(t.Context(), q, message("t", "last"))
		(<-last).want(t, 30*time.Second, transport.ErrBusy)
		// A message that no sender waits for is withdrawn from the queue, and dropped when it is
		// requeued.
		for range 10 {
			must(t, a.next(t).Nack(0))
		}
		a.nothing(t)
	})
}

func TestNackedIsDroppedOnceItsSendHasEnded(t *testing.T) {
	t.Parallel()
	synctest.Test(t, func(t *testing.T) {
		q := memqueue.New(memqueue.Config{ConfirmTimeout: time.Second})
		a := receive(t, q, "a", "t")
		res := send(t.Context(), q, message("t", "1"))
		must(t, a.next(t).Nack(2*time.Second))
		(<-res).want(t, time.Second, transport.ErrBusy)
		time.Sleep(5 * time.Second)
		a.nothing(t)
	})
}

func TestNackWaitsExactly(t *testing.T) {
	t.Parallel()
	synctest.Test(t, func(t *testing.T) {
		q := memqueue.New(memqueue.Config{})
		a := receive(t, q, "a", "t")
		res := send(t.Context(), q, message("t", "1"), message("t", "2"))
		must(t, a.next(t).Nack(time.Second))
		must(t, a.next(t).Ack())
		time.Sleep(time.Second - 1)
		a.nothing(t)
		time.Sleep(time.Nanosecond)
		must(t, a.next(t).Ack())
		(<-res).want(t, time.Second, nil, nil)
	})
}

func TestRequeuedMessageKeepsItsPosition(t *testing.T) {
	t.Parallel()
	synctest.Test(t, func(t *testing.T) {
		q := memqueue.New(memqueue.Config{})
		first := receive(t, q, "a", "t")
		var msgs []*transport.Message
		for id := range strings.SplitSeq("abcdefghijklmno", "") { // more than the window
			msgs = append(msgs, message("t", id))
		}
		res := send(t.Context(), q, msgs...)
		for range 5 {
			must(t, first.next(t).Ack())
		}
		must(t, first.next(t).Nack(0))
		second := receive(t, q, "a", "t")
		must(t, first.end())
		var order strings.Builder
		for range 10 {
			d := second.next(t)
			order.WriteString(d.Message().ID)
			must(t, d.Ack())
		}
		if order.String() != "fghijklmno" {
			t.Errorf("they came as %s", order.String())
		}
		<-res
	})
}

func TestSendRefusesBadTopicsPermanently(t *testing.T) {
	t.Parallel()
	q := memqueue.New(memqueue.Config{})
	for _, topic := range []string{"", "a.*", "#", strings.Repeat("x", 256), "a\x00", "\xff"} {
		err := q.Send(t.Context(), []*transport.Message{message(topic, "1")})[0]
		answer{errs: []error{err}}.want(t, 0, transport.ErrPermanent)
		answer{errs: []error{err}}.want(t, 0, transport.ErrRejected)
	}
}

func TestReceiveRefusesBadSources(t *testing.T) {
	t.Parallel()
	q := memqueue.New(memqueue.Config{})
	for _, src := range []transport.Source{
		{Topics: []string{"t"}, Window: 1},
		{Group: "g", Topics: []string{"t"}},
		{Group: "g", Topics: []string{""}, Window: 1},
	} {
		if err := q.Receive(t.Context(), src, nil); err == nil {
			t.Errorf("source %+v was accepted", src)
		}
	}
	if err := q.Declare(t.Context(), transport.Source{}); err == nil {
		t.Error("a source without a group was declared")
	}
}

func TestValidate(t *testing.T) {
	t.Parallel()
	must(t, memqueue.New(memqueue.Config{}).Validate())
	if err := memqueue.New(memqueue.Config{ConfirmTimeout: -1}).Validate(); err == nil {
		t.Error("a negative ConfirmTimeout was accepted")
	}
}
