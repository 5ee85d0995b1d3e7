package incident

import (
	"context"
	"errors"
	"fmt"
	"log/slog"
	"net/http"
	"slices"
	"sync"
	"sync/atomic"
	"time"

	"github.com/capbus/gocap/cap"
	"github.com/capbus/gocap/dashboard"
	"github.com/capbus/gocap/subscribe"
	"github.com/capbus/gocap/transport/memqueue"
)

const (
	viewers = 4
	// period is the refresh interval of the overview.
	period = 5 * time.Second
	refill = 1000
)

// draining is a bus with an empty handler, whose backlog is refilled as fast as it is handled.
type draining struct {
	tables    *tables
	dashboard http.Handler
	handled   atomic.Int64
	refilled  int64
}

// measureViewers compares the rate of draining with and without open overviews.
func measureViewers(ctx context.Context, t *tables, rounds int) error {
	dr := &draining{tables: t}
	mail := subscribe.To("order.placed", func(context.Context, string) error {
		dr.handled.Add(1)
		return nil
	}, subscribe.Group("shop"), subscribe.Name("mail"))
	bus, err := cap.New(cap.Options{
		Storage: t.Store, Transport: memqueue.New(memqueue.Config{}), Registry: &subscribe.Registry{}, Logger: slog.New(slog.DiscardHandler),
		Subscriptions: []subscribe.Subscription{mail},
	})
	if err != nil {
		return err
	}
	d, err := newDashboard(dashboard.Config{Bus: bus})
	if err != nil {
		return err
	}
	defer d.Close()
	dr.dashboard = d
	if err := bus.Start(ctx); err != nil {
		return err
	}
	return errors.Join(dr.compare(ctx, rounds), bus.Stop(ctx))
}

func (dr *draining) compare(ctx context.Context, rounds int) error {
	if _, err := dr.rate(ctx, viewers); err != nil { // a warm-up
		return err
	}
	var costs []float64
	mean := map[int]float64{}
	order := []int{0, viewers}
	for range rounds {
		rates := map[int]float64{}
		for _, open := range order {
			rate, err := dr.rate(ctx, open)
			if err != nil {
				return err
			}
			rates[open] = rate
			mean[open] += rate / float64(rounds)
		}
		costs = append(costs, 100*(1-rates[viewers]/rates[0]))
		slices.Reverse(order) // so that a drift affects both alike
	}
	fmt.Printf("draining: %.0f/s alone, and %.0f/s with %d overviews, which cost %.1f %% (by round: %.1f)\n",
		mean[0], mean[viewers], viewers, 100*(1-mean[viewers]/mean[0]), costs)
	return nil
}

// rate returns the messages per second in one period, in which each open overview is refreshed once.
func (dr *draining) rate(ctx context.Context, open int) (_ float64, err error) {
	start := time.Now()
	before := dr.handled.Load()
	errs := make([]error, open)
	var viewing sync.WaitGroup
	for i := range open {
		viewing.Go(func() {
			time.Sleep(time.Duration(i) * period / viewers)
			_, errs[i] = get(ctx, dr.dashboard, "")
		})
	}
	for err == nil && time.Since(start) < period {
		if dr.handled.Load()-dr.refilled < refill {
			time.Sleep(5 * time.Millisecond)
			continue
		}
		err = dr.tables.insert(ctx, rows{count: refill, subscriber: "mail", waiting: true})
		dr.refilled += refill
	}
	rate := float64(dr.handled.Load()-before) / time.Since(start).Seconds()
	viewing.Wait()
	return rate, errors.Join(append(errs, err)...)
}
