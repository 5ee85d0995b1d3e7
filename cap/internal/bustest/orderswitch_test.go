package bustest

import (
	"context"
	"fmt"
	"slices"
	"strings"
	"testing"
	"time"

	"github.com/capbus/gocap/cap"
	"github.com/capbus/gocap/internal/diag/condition"
	"github.com/capbus/gocap/internal/metadata/groupdef"
	"github.com/capbus/gocap/subscribe"
)

// updates returns the texts of messages with the topic "created".
func updates(from, to int) (texts []string) {
	for n := from; n < to; n++ {
		texts = append(texts, fmt.Sprint("created ", n))
	}
	return texts
}

// inBothSwitches runs a test for each direction between OrderedWith and Sequential, with and without partitions.
func inBothSwitches(t *testing.T, test func(s *service, broker func(*cap.Options), before, after subscribe.Option)) {
	t.Helper()
	byKey := subscribe.OrderedWith("products")
	sequential := subscribe.Sequential("products")
	for brokerName, broker := range map[string]func(*cap.Options){"one queue": nil, "partitions": onPartitions} {
		for name, orders := range map[string][2]subscribe.Option{"to a sequence": {byKey, sequential}, "to keys": {sequential, byKey}} {
			t.Run(name+" on "+brokerName, func(t *testing.T) {
				t.Parallel()
				inService(t, func(s *service) { test(s, broker, orders[0], orders[1]) })
			})
		}
	}
}

// storeOnly runs a release that receives messages of the key "k" and handles none.
func (s *service) storeOnly(broker func(*cap.Options), order subscribe.Option, texts ...string) {
	s.Helper()
	snooze := func(context.Context, string) error { return subscribe.Snooze(time.Second) }
	bus := s.start(broker, subscribe.To("created", snooze, order), subscribe.To("deleted", snooze, order))
	s.deliver("k", texts...)
	pass(time.Second)
	s.must(bus.Stop(s.Context()))
}

func TestRollbackOfASwitchedOrderOvertakesNothing(t *testing.T) {
	t.Parallel()
	inBothSwitches(t, func(s *service, broker func(*cap.Options), before, after subscribe.Option) {
		var j journal
		s.storeOnly(broker, before, updates(0, 5)...)
		s.storeOnly(broker, after, updates(5, 10)...)
		s.storeOnly(broker, before, updates(10, 15)...)
		s.start(broker, j.products(before)...)
		pass(time.Minute)
		s.wantCalls(&j, updates(0, 15)...)
	})
}

func TestRolloutOfASwitchedOrderOvertakesNothing(t *testing.T) {
	t.Parallel()
	inBothSwitches(t, func(s *service, broker func(*cap.Options), before, after subscribe.Option) {
		var j journal
		first := s.start(broker, j.products(before)...)
		s.deliver("k", updates(0, 80)...)
		next := s.start(broker, j.products(after)...) // the oldest instance receives
		last := s.start(broker, j.products(before)...)
		s.must(first.Stop(s.Context()))
		s.deliver("k", updates(80, 90)...)
		pass(30 * time.Second)
		s.must(last.Stop(s.Context()))
		pass(15 * time.Second)
		s.deliver("k", updates(90, 100)...)
		pass(30 * time.Second)
		if notes := fmt.Sprint(next.Health(s.Context()).Notes); strings.Contains(notes, string(condition.EarlierRows)) {
			s.Errorf("an order that works through its backlog has the notes %s", notes)
		}
		pass(time.Minute)
		s.wantCalls(&j, updates(0, 100)...)
	})
}

func TestOrderIsASequenceUntilItsLastSequentialInstanceStops(t *testing.T) {
	t.Parallel()
	inService(t, func(s *service) {
		var j journal
		s.start(nil, j.products(subscribe.OrderedWith("products"))...) // the oldest instance receives
		sequential := s.start(nil, j.products(subscribe.Sequential("products"))...)
		s.start(nil, j.products(subscribe.OrderedWith("products"))...)
		s.deliver("a", "created a")
		s.deliver("b", "deleted b")
		pass(time.Minute)
		s.wantCalls(&j, "created a", "deleted b")

		s.must(sequential.Stop(s.Context()))
		pass(time.Minute)
		if order := s.definition().Subscriptions[0].Order; order != groupdef.ByKey {
			s.Fatalf("the order is %q, want %q", order, groupdef.ByKey)
		}
		s.deliver("c", "created c")
		s.deliver("d", "deleted d")
		pass(time.Minute)
		s.wantCalls(&j, "deleted d", "created c")
	})
}

func TestLatestOnlySkipsNothingInAFormerSequence(t *testing.T) {
	t.Parallel()
	inService(t, func(s *service) {
		var j journal
		s.storeOnly(nil, subscribe.Sequential("products"), updates(0, 3)...)
		s.start(nil, j.products(subscribe.OrderedWith("products"), subscribe.LatestOnly())...)
		pass(time.Minute)
		s.wantCalls(&j, updates(0, 3)...)
	})
}

func TestLatestOnlyOvertakesNoMessageOfAFormerSequence(t *testing.T) {
	t.Parallel()
	inService(t, func(s *service) {
		var j journal
		byKey := subscribe.OrderedWith("products")
		s.storeOnly(nil, byKey, updates(0, 3)...)
		s.storeOnly(nil, subscribe.Sequential("products"), updates(3, 4)...)
		s.storeOnly(nil, byKey, updates(4, 7)...)
		s.start(nil, j.products(byKey, subscribe.LatestOnly())...)
		pass(time.Minute)
		calls := j.take()
		if !slices.IsSorted(calls) || !slices.Contains(calls, "created 6") {
			s.Errorf("got the calls %q, want them in order, and ending with the latest", calls)
		}
	})
}
