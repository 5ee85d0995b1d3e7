package bustest

import (
	"context"
	"sync/atomic"
	"testing"
	"time"

	"github.com/capbus/gocap/cap"
	"github.com/capbus/gocap/internal/metadata"
	"github.com/capbus/gocap/operator"
	"github.com/capbus/gocap/storage"
	"github.com/capbus/gocap/storage/memstore"
	"github.com/capbus/gocap/subscribe"
)

// smallPool allows as many transactions as a pool of 20 connections.
type smallPool struct{ *memstore.Store }

func (smallPool) MaxTx() int { return 18 }

func TestAdvisedWorkersFitThePool(t *testing.T) {
	t.Parallel()
	const takes = 500 * time.Millisecond
	for name, c := range map[string]struct {
		inTx        time.Duration
		least, most int
	}{
		"always in its transaction":  {takes, 17, 17},
		"a fifth in its transaction": {takes / 5, 80, 90},
		"without a transaction":      {0, 150, operator.MaxWorkers},
	} {
		t.Run(name, func(t *testing.T) {
			t.Parallel()
			inService(t, func(s *service) {
				handle := func(ctx context.Context, _ string) (err error) {
					time.Sleep(takes - c.inTx)
					if c.inTx > 0 {
						_, err = cap.TxFromContext(ctx) // as a statement on ContextDB does
						time.Sleep(c.inTx)
					}
					return err
				}
				bus := s.start(func(o *cap.Options) { o.Storage = smallPool{s.store} },
					inShop("mail", handle, subscribe.Concurrency(4), subscribe.Unordered()), subscribe.To("paid", takesASecond, subscribe.Group("shop")))
				for range 20_000 {
					s.must(bus.Publish(s.as("acme"), cap.NoTx, "t", "x"))
				}
				pass(80 * time.Second)
				if advised := s.figures()[0].Workers.Advised; advised < c.least || advised > c.most {
					t.Errorf("%d workers are advised, want %d to %d", advised, c.least, c.most)
				}
				if c.inTx > 0 {
					wantText(s, bus.Health(s.Context()).Notes, "the pool has connections for only")
				}
			})
		})
	}
}

// countedReports counts the descriptions that instances store.
type countedReports struct {
	*memstore.Store

	writes *atomic.Int64
}

func (s countedReports) PutEntry(ctx context.Context, e storage.Entry, ttl time.Duration) error {
	if e.Kind == "instance" {
		s.writes.Add(1)
	}
	return s.Store.PutEntry(ctx, e, ttl)
}

func TestAHangingHandlerIsReportedEachIntervalAndAnIdleInstanceRarely(t *testing.T) {
	t.Parallel()
	inService(t, func(s *service) {
		var writes atomic.Int64
		mail := &gauge{takes: 2 * time.Minute}
		bus := s.start(func(o *cap.Options) { o.Storage = countedReports{s.store, &writes} }, inShop("mail", mail.handle, subscribe.Timeout(time.Hour)))
		s.publishBacklog(bus, 1)
		start := time.Now()
		pass(metadata.SyncInterval)
		for range 100 {
			pass(time.Second)
			bus.Wake()
			if behind := time.Since(start) - s.figures()[0].LongestCallTime; behind > metadata.SyncInterval+time.Second {
				t.Fatalf("after %s, the reported duration is %s too short", time.Since(start), behind)
			}
		}
		if got := writes.Load(); got > 23 {
			t.Errorf("the instance has stored its description %d times in 21 intervals", got)
		}
		pass(time.Minute)
		writes.Store(0)
		pass(5 * time.Minute)
		if got := writes.Load(); got != 10 {
			t.Errorf("an idle instance has stored its description %d times in five minutes, want 10", got)
		}
	})
}

func TestASmallBacklogIsExactBesideOneThatExceedsTheCount(t *testing.T) {
	t.Parallel()
	inService(t, func(s *service) {
		bus := s.start(nil, inShop("mail", takesASecond),
			subscribe.To("paid", takesASecond, subscribe.Group("shop")), subscribe.To("paid", takesASecond, subscribe.Group("ledger")))
		for _, id := range []operator.SubscriptionID{mailID(), {Group: "shop", Subscriber: "paid"}, {Group: "ledger", Subscriber: "paid"}} {
			_, err := s.operator.PauseSubscription(s.Context(), id, operator.PauseOptions{})
			s.must(err)
		}
		pass(10 * time.Second)
		s.publishBacklog(bus, 150)
		for range 70 {
			s.must(bus.Publish(s.as("acme"), cap.NoTx, "paid", "x"))
		}
		pass(10 * time.Second)
		var err error
		s.operator, err = operator.New(lowCountLimit{s.store}, operator.Config{})
		s.must(err)

		figures := s.figures()
		wantText(s, []operator.Amount{figures[0].Backlog, figures[1].Backlog, figures[2].Backlog}, "[70 100+ 70]")
		census, err := s.operator.Census(s.Context())
		s.must(err)
		stats, err := s.operator.WithCensus(census).Stats(s.Context())
		s.must(err)
		wantText(s, []operator.Amount{stats.Groups[0].Scheduled, stats.Groups[1].Scheduled}, "[70 170+]")
		wantText(s, []operator.Amount{census.Count(operator.Received, operator.SubscriptionID{Subscriber: "paid"}, operator.Scheduled)}, "[140]")

		late, err := operator.New(lateRecount{lowCountLimit{s.store}}, operator.Config{})
		s.must(err)
		census, err = late.Census(s.Context())
		s.must(err)
		stats, err = s.operator.WithCensus(census).Stats(s.Context())
		s.must(err)
		wantText(s, []operator.Amount{stats.Groups[0].Scheduled, stats.Groups[1].Scheduled}, "[70+ 170+]")
		wantText(s, []operator.Amount{census.Count(operator.Received, operator.SubscriptionID{Subscriber: "paid"}, operator.Scheduled)}, "[140+]")
	})
}

// lowCountLimit counts up to 100 messages in place of storage.MaxCount.
type lowCountLimit struct{ *memstore.Store }

func (s lowCountLimit) CountBySubscription(ctx context.Context, q storage.CountQuery) (storage.Counts, error) {
	q.Most = 100
	return s.Store.CountBySubscription(ctx, q)
}

// lateRecount has had no time to tell the subscriptions apart.
type lateRecount struct{ lowCountLimit }

func (s lateRecount) CountBySubscription(ctx context.Context, q storage.CountQuery) (storage.Counts, error) {
	c, err := s.lowCountLimit.CountBySubscription(ctx, q)
	c.Crowded = []storage.SubscriptionName{{}}
	return c, err
}
