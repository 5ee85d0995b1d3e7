package rabbitmq

import (
	"errors"
	"testing"
	"time"

	amqp091 "github.com/rabbitmq/amqp091-go"
)

func TestWhenAQueueIsVacant(t *testing.T) {
	t.Parallel()
	const never = 1000
	lost := leftovers{Count: 1, Busy: true}
	growing := func(second int) (int, int) { return 1, second + 1 }
	for name, c := range map[string]struct {
		version string
		own     leftovers
		counts  func(second int) (consumers, ready int)
		want    int
	}{
		"closed by the broker":        {"4.2.5", lost, func(int) (int, int) { return 0, 5 }, 3},
		"lost node":                   {"4.2.5", lost, growing, 78},
		"lost node on 4.3":            {"4.3.1", lost, growing, 138},
		"unknown version":             {"", lost, growing, 138},
		"handover beside a leftover":  {"4.3.1", leftovers{Count: 1}, growing, 3},
		"leader that is often slow":   {"3.10.8", lost, func(s int) (int, int) { return 1 - s%2, 1 - s%2 }, 78},
		"stuck consumer of another":   {"4.2.5", leftovers{}, growing, never},
		"another beside a leftover":   {"4.2.5", lost, func(int) (int, int) { return 2, 5 }, never},
		"idle consumer after a crash": {"4.2.5", lost, func(int) (int, int) { return 1, 0 }, never},
		"slow consumer after a crash": {"4.2.5", lost, func(s int) (int, int) { return 1, 100 - s/60 }, never},
	} {
		v := vacancy{quiet: 3 * time.Second, returnTime: returnTime(c.version, 10*time.Second), own: c.own}
		second := 0
		for ; second < never; second++ {
			consumers, ready := c.counts(second)
			if v.observe(time.Unix(int64(second), 0), consumers, ready) {
				break
			}
		}
		if second != c.want {
			t.Errorf("%s: vacant after %d s, want %d", name, second, c.want)
		}
	}
}

func TestQuietPeriodBeginsAgainAfterAConsumerReturns(t *testing.T) {
	t.Parallel()
	v := vacancy{quiet: 3 * time.Second}
	for second, consumers := range []int{0, 0, 1, 0, 0, 0, 0} {
		if vacant := v.observe(time.Unix(int64(second), 0), consumers, 5); vacant != (second == 6) {
			t.Errorf("vacant after %d s: %t", second, vacant)
		}
	}
}

func TestConsumerThatReplacesALeftoverIsNoticed(t *testing.T) {
	t.Parallel()
	c := &consumerCounter{own: leftovers{Count: 1}, ignored: 1}
	if err := errors.Join(c.checkCount(t.Context(), 2), c.checkCount(t.Context(), 1)); err != nil {
		t.Fatal(err)
	}
	if err := c.checkCount(t.Context(), 2); !errors.Is(err, errOtherConsumer) {
		t.Errorf("got %v", err)
	}
}

func TestReturnsIncludeThoseThatAreNoFailures(t *testing.T) {
	t.Parallel()
	for want, d := range []amqp091.Delivery{
		{Headers: amqp091.Table{headerAcquired: int64(7)}}, // passed on by the sender
		{Redelivered: true, Headers: amqp091.Table{headerDeliveries: int64(1)}},
		{Redelivered: true, Headers: amqp091.Table{headerAcquired: int64(2)}},
		{Redelivered: true, Headers: amqp091.Table{headerAcquired: int64(3), headerDeliveries: int64(1)}},
	} {
		if got := returns(d); got != want {
			t.Errorf("%v: %d returns, want %d", d.Headers, got, want)
		}
	}
}
