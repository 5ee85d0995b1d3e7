package compare

import (
	"context"
	"fmt"
	"strconv"
	"sync"
	"sync/atomic"
	"time"

	"gorm.io/gorm"

	"github.com/capbus/gocap/cap"
	"github.com/capbus/gocap/subscribe"
)

// load is the traffic of a peak. Each request holds a connection for 200 ms, and publishes.
type load struct {
	clients  int
	joinTx   bool // requests use JoinTx instead of gorm's Transaction
	backlog  int  // messages that wait at the start; their handler holds its connection for 50 ms
	workers  int
	duration time.Duration
}

const requestTime = 200 * time.Millisecond

// peak measures the rate of requests, against the same ones while the bus is not started.
func peak(o options) []scenario {
	return peakRows(o, "postgres", []load{
		{clients: 200, duration: 20 * time.Second},
		{clients: 2000, duration: 90 * time.Second},
		{clients: 2000, joinTx: true, duration: 20 * time.Second},
		{clients: 8, backlog: 10_000, workers: 64, duration: 15 * time.Second},
	})
}

func peakRows(o options, storage string, loads []load) (rows []scenario) {
	for _, l := range loads {
		l.duration = time.Duration(float64(l.duration) * o.scale)
		l.backlog = int(float64(l.backlog) * o.scale)
		stage := fmt.Sprintf("peak of %d clients", l.clients)
		if l.joinTx {
			stage += " with JoinTx"
		}
		alone := l
		alone.duration = min(l.duration, 5*time.Second)
		rows = append(rows, scenario{stage: stage, storage: storage, transport: "rabbitmq " + o.queue, workers: l.workers, most: 1, variants: []variant{
			{raw, 0, alone.setup(false)},
			{"gocap", 0, l.setup(true)},
		}})
	}
	return rows
}

func (l load) setup(started bool) setup {
	return func(ctx context.Context, s *site) (func(context.Context) (measure, error), error) {
		store, err := s.serviceStore(ctx, 0, false)
		if err != nil {
			return nil, err
		}
		db := store.ContextDB()
		var handled atomic.Int64
		options := []subscribe.Option{subscribe.OrderedWith("accounts"), subscribe.Timeout(time.Minute)}
		if l.workers > 0 {
			options = append(options, subscribe.Concurrency(l.workers))
		}
		opts := busOptions(store, s.rabbit(), subscribe.To(topic, func(ctx context.Context, n int64) error {
			if err := s.book(ctx, db, n); err != nil {
				return err
			}
			if l.backlog > 0 {
				time.Sleep(50 * time.Millisecond)
			}
			return cap.AfterCommit(ctx, func(context.Context) { handled.Add(1) })
		}, options...))
		opts.DefaultGroupName = s.group()
		if err := s.groupDeclared(ctx); err != nil {
			return nil, err
		}
		start := s.start
		if !started {
			start = func(_ context.Context, opts cap.Options) (*cap.Bus, error) { return cap.New(opts) }
		}
		bus, err := start(ctx, opts)
		if err != nil {
			return nil, err
		}
		return func(ctx context.Context) (measure, error) {
			backlog := make([]cap.Outgoing, l.backlog)
			for n := range backlog {
				backlog[n] = cap.Outgoing{Topic: topic, Msg: n, Opts: []cap.PublishOption{cap.WithKey(strconv.Itoa(n % serviceAccounts))}}
			}
			if err := bus.PublishMany(ctx, cap.NoTx, backlog...); err != nil {
				return measure{}, err
			}
			requests, inTime, err := l.run(ctx, bus, db, &handled)
			seconds := l.duration.Seconds()
			figures := map[string]float64{"handled/s": float64(inTime) / seconds}
			if l.backlog == 0 {
				figures["% handled"] = 100 * float64(inTime) / float64(max(requests, 1))
			}
			return measure{messages: int(requests), rate: float64(requests) / seconds, figures: figures}, err
		}, nil
	}
}

// run returns how many requests have succeeded, and how many messages were handled, when the load ends.
func (l load) run(ctx context.Context, bus *cap.Bus, db *gorm.DB, handled *atomic.Int64) (requests, inTime int64, err error) {
	ctx, fail := context.WithCancelCause(ctx)
	var next, succeeded atomic.Int64
	request := func(ctx context.Context, tx cap.Tx) error {
		time.Sleep(requestTime)
		n := next.Add(1)
		return bus.Publish(ctx, tx, topic, n, cap.WithKey(strconv.FormatInt(n%serviceAccounts, 10)))
	}
	var clients sync.WaitGroup
	defer clients.Wait()
	defer fail(nil)
	for range l.clients {
		clients.Go(func() {
			for ctx.Err() == nil {
				var err error
				if l.joinTx {
					err = bus.JoinTx(ctx, request)
				} else {
					err = db.WithContext(ctx).Transaction(func(tx *gorm.DB) error { return request(ctx, tx) })
				}
				if err != nil {
					fail(err)
					return
				}
				succeeded.Add(1)
			}
		})
	}
	select {
	case <-time.After(l.duration):
	case <-ctx.Done():
	}
	return succeeded.Load(), handled.Load(), context.Cause(ctx)
}
