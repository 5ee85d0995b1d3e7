package enginetest

import (
	"context"
	"errors"
	"log/slog"
	"slices"
	"strings"
	"sync/atomic"
	"testing"
	"testing/synctest"
	"time"

	"github.com/capbus/gocap/cap"
	"github.com/capbus/gocap/operator"
	"github.com/capbus/gocap/storage/memstore"
	"github.com/capbus/gocap/subscribe"
	"github.com/capbus/gocap/transport/memqueue"
)

func TestAnOperatorPausesEveryInstanceAcrossRestarts(t *testing.T) {
	t.Parallel()
	synctest.Test(t, func(t *testing.T) {
		ctx, store, queue := t.Context(), memstore.New(memstore.Config{}), memqueue.New(memqueue.Config{})
		check := func(err error) {
			t.Helper()
			if err != nil {
				t.Fatal(err)
			}
		}
		var runs atomic.Int64
		handler := subscribe.To("a", func(context.Context, int) error {
			runs.Add(1)
			time.Sleep(time.Second)
			return nil
		}, subscribe.Group("billing"))
		start := func() *cap.Bus {
			bus, err := cap.New(cap.Options{
				Storage: store, Transport: queue, Registry: &subscribe.Registry{}, Logger: slog.New(slog.DiscardHandler),
				Concurrency: 1, Subscriptions: []subscribe.Subscription{handler},
			})
			check(err)
			check(bus.Start(ctx))
			return bus
		}
		first, second := start(), start()
		for i := range 30 {
			check(first.Publish(ctx, cap.NoTx, "a", i))
		}
		op, err := operator.New(store, operator.Config{Actor: "ops"})
		check(err)
		if _, err := op.Pause(ctx, "biling", operator.PauseOptions{}); !errors.Is(err, operator.ErrUnknownGroup) {
			t.Errorf("a misspelled group: %v", err)
		}
		_, err = op.Pause(ctx, "billing", operator.PauseOptions{})
		check(err)
		time.Sleep(5*time.Second + time.Millisecond)
		before := runs.Load()
		check(first.Stop(ctx))
		first = start()
		check(second.Resume("billing"))
		time.Sleep(10 * time.Minute)
		if runs.Load() != before || before >= 30 {
			t.Errorf("%d runs before the pause, and %d at its end", before, runs.Load())
		}
		if h := second.Health(ctx); !h.OK || !strings.Contains(strings.Join(h.Notes, ""), "billing was paused by ops") {
			t.Errorf("health: %q, %q", h.Reasons, h.Notes)
		}
		stats, err := op.Stats(ctx)
		check(err)
		if g := stats.Groups[0]; g.Instances != 2 || g.Pause == nil || g.Scheduled.Count != 30-int(before) || g.Age < 10*time.Minute {
			t.Errorf("stats: %+v", g)
		}
		for _, in := range stats.Instances {
			if !slices.Equal(in.Paused, []string{"billing"}) || in.Subscriptions[0].Topic != "a" {
				t.Errorf("instance: %+v", in)
			}
		}

		_, err = op.Resume(ctx, "billing")
		check(err)
		time.Sleep(time.Minute)
		check(errors.Join(first.Stop(ctx), second.Stop(ctx)))
		history, err := op.History(ctx)
		check(err)
		var sent, handled int64
		for _, s := range history.Day {
			sent, handled = sent+s.Sent, handled+s.Handled
		}
		if runs.Load() != 30 || sent != 30 || handled != 30 {
			t.Errorf("%d runs; the history has %d sent and %d handled", runs.Load(), sent, handled)
		}
		if left, err := op.Instances(ctx); err != nil || len(left) != 0 {
			t.Errorf("after Stop: %+v, %v", left, err)
		}
	})
}
