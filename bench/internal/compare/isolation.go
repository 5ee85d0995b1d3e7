package compare

import (
	"cmp"
	"context"
	"encoding/json"
	"errors"
	"slices"
	"strconv"
	"sync"
	"sync/atomic"
	"time"

	"github.com/capbus/gocap/cap"
	"github.com/capbus/gocap/internal/faultstore"
	"github.com/capbus/gocap/operator"
	"github.com/capbus/gocap/storage"
	"github.com/capbus/gocap/subscribe"
)

const (
	tenantHeader = "tenant"
	// markerBody identifies the one message whose latency a stage measures.
	markerBody = "1"
	// markerPatience is reported as the latency of a marker that takes longer.
	markerPatience = 20 * time.Second
)

var errPartnerDown = errors.New("the partner is down")

// useTenants sets the tenant header, and makes publish spread its messages over n tenants.
func (s *service) useTenants(n int) {
	s.tenants, s.adjust = n, func(o *cap.Options) { o.TenantHeader = tenantHeader }
}

// queryRow reads one row from the variant's schema.
func (s *service) queryRow(ctx context.Context, query string, into ...any) error {
	return s.tables.DB().ConnPool.QueryRowContext(ctx, query).Scan(into...)
}

// awaitInbox waits until n inbox rows meet an SQL condition.
func (s *service) awaitInbox(ctx context.Context, n int, condition string) error {
	return until(ctx, func() (bool, error) {
		time.Sleep(s.scaled(500 * time.Millisecond))
		var rows int
		err := s.queryRow(ctx, `SELECT count(*) FROM cap_received WHERE `+condition, &rows)
		return rows >= n, err
	})
}

// countingMarker returns a 20 ms handler that counts only the marker.
func countingMarker(t *tally) func(context.Context, json.RawMessage) error {
	return func(_ context.Context, body json.RawMessage) error {
		if time.Sleep(20 * time.Millisecond); string(body) == markerBody {
			t.add(1)
		}
		return nil
	}
}

// markerLatency publishes the marker, and measures until t has counted it.
func (s *service) markerLatency(ctx context.Context, t *tally, opts ...cap.PublishOption) (measure, error) {
	begun := time.Now()
	if err := s.bus.Publish(ctx, cap.NoTx, topic, json.RawMessage(markerBody), opts...); err != nil {
		return measure{}, err
	}
	select {
	case <-t.done:
	case <-time.After(markerPatience):
	case <-ctx.Done():
	}
	return measure{messages: s.messages, p50: time.Since(begun)}, ctx.Err()
}

func tenantFlood(o options) []scenario {
	on := func(instances int, stored bool) setup {
		return workload(func(ctx context.Context, s *service) (measure, error) {
			t := newTally(1)
			s.useTenants(1)
			if err := s.addInstances(ctx, instances, subscribe.To(topic, countingMarker(t), subscribe.Concurrency(4))); err != nil {
				return measure{}, err
			}
			err := errors.Join(s.publish(ctx, 0, topic), s.bus.Flush(ctx))
			if err == nil && stored {
				err = s.awaitInbox(ctx, s.messages, "true")
			}
			if err != nil {
				return measure{}, err
			}
			return s.markerLatency(ctx, t, cap.WithHeader(tenantHeader, "other"))
		})
	}
	return onRabbit(o, "behind another tenant", 1, variant{"10,000", 10_000, on(1, false)},
		variant{"100,000 in the inbox", 100_000, on(1, true)}, variant{"10,000, 4 instances", 10_000, on(4, false)})
}

func manyTenants(o options) []scenario {
	of := func(tenants int) setup {
		return workload(func(ctx context.Context, s *service) (measure, error) {
			if tenants > 0 {
				s.useTenants(tenants)
			}
			t := newTally(s.messages)
			if err := s.addInstances(ctx, 1, subscribe.To(topic, sleeping(0, t))); err != nil {
				return measure{}, err
			}
			return s.throughput(ctx, t, 0, topic)
		})
	}
	return onRabbit(o, "many tenants", 3, variant{"no tenants", 20_000, of(0)}, variant{"10,000 tenants", 20_000, of(10_000)})
}

func bulkRetry(o options) []scenario {
	return onRabbit(o, "behind a bulk retry", 1, variant{"gocap", 20_000, workload(func(ctx context.Context, s *service) (measure, error) {
		var repaired atomic.Bool
		t := newTally(1)
		err := s.addInstances(ctx, 1, subscribe.To(topic, func(ctx context.Context, body json.RawMessage) error {
			if !repaired.Load() {
				return subscribe.Reject(errPartnerDown)
			}
			return countingMarker(t)(ctx, body)
		}, subscribe.Concurrency(4)))
		if err != nil {
			return measure{}, err
		}
		if err := s.publish(ctx, 0, topic); err != nil {
			return measure{}, err
		}
		if err := s.awaitInbox(ctx, s.messages, "due_at IS NULL"); err != nil {
			return measure{}, err
		}
		repaired.Store(true)
		op, err := s.bus.Operator()
		if err != nil {
			return measure{}, err
		}
		if _, err := op.RetryMatching(ctx, operator.Filter{Box: operator.Received, States: []operator.State{operator.Failed}}, operator.Bulk{}); err != nil {
			return measure{}, err
		}
		time.Sleep(s.scaled(time.Second)) // the retried messages fill the workers' queue
		return s.markerLatency(ctx, t)
	})})
}

// outage lets every call fail for 30 retry intervals. A minute of the defaults takes a second.
func outage(o options) []scenario {
	with := func(breaker bool) setup {
		return workload(func(ctx context.Context, s *service) (measure, error) {
			minute, opts := s.scaled(time.Second), []subscribe.Option{subscribe.Concurrency(4)}
			s.adjust = func(o *cap.Options) { o.FailedRetryInterval = minute }
			if breaker {
				first := max(minute/60, time.Millisecond)
				opts = append(opts, subscribe.CircuitBreaker(subscribe.BreakerConfig{ProbeInterval: first, MaxProbeInterval: 30 * first}))
			}
			var calls atomic.Int64
			var before, after, failed float64
			const totals = `SELECT (pg_current_wal_lsn() - '0/0')::float8, count(*) FROM cap_received WHERE expires_at IS NOT NULL`
			sub := subscribe.To(topic, func(context.Context, json.RawMessage) error { calls.Add(1); return errPartnerDown }, opts...)
			if err := errors.Join(s.addInstances(ctx, 1, sub), s.queryRow(ctx, totals, &before, &failed)); err != nil {
				return measure{}, err
			}
			if err := s.publish(ctx, 0, topic); err != nil {
				return measure{}, err
			}
			err := errors.Join(rest(ctx, 30*minute), s.queryRow(ctx, totals, &after, &failed))
			return measure{messages: s.messages, figures: map[string]float64{
				"calls": float64(calls.Load()), "permanent failures": failed, "MB of WAL": (after - before) / 1e6,
			}}, err
		})
	}
	return onRabbit(o, "outage", 1, variant{"no breaker", 5000, with(false)}, variant{"CircuitBreaker", 5000, with(true)})
}

// copyWaitingKey copies the only inbox row under random keys.
const copyWaitingKey = `INSERT INTO cap_received
	(id, owner, due_at, added_at, updated_at, status, version, group_name, subscriber, name, message_id, ordering_key, headers, body)
SELECT gen_random_uuid(), owner, due_at, added_at, updated_at, status, version, group_name, subscriber, name,
	i::text::bytea, md5(i::text)::bytea, headers, body FROM cap_received, generate_series(2, $1::int) AS i`

func waitingKeys(o options) []scenario {
	return onRabbit(o, "waiting keys", 1, variant{"gocap", 100_000, workload(func(ctx context.Context, s *service) (measure, error) {
		var scanning, attempts atomic.Int64
		s.adjust = func(o *cap.Options) {
			o.ImmediateRetries, o.FailedRetryInterval = -1, s.scaled(time.Second)
			o.Storage = faultstore.Wrap(o.Storage, faultstore.Hooks{Heads: func(ctx context.Context, m faultstore.Member, q storage.HeadQuery) ([]storage.Head, error) {
				defer func(begun time.Time) { scanning.Add(int64(time.Since(begun))) }(time.Now())
				return m.Heads(ctx, q)
			}})
		}
		t := newTally(1)
		err := s.addInstances(ctx, 1, subscribe.To(topic, func(_ context.Context, body json.RawMessage) error {
			switch {
			case string(body) != markerBody:
				return subscribe.Snooze(time.Hour)
			case attempts.Add(1) == 1:
				return errPartnerDown
			}
			t.add(1)
			return nil
		}, subscribe.Ordered()))
		if err != nil {
			return measure{}, err
		}
		if err := s.bus.Publish(ctx, cap.NoTx, topic, json.RawMessage(s.body()), cap.WithKey("first")); err != nil {
			return measure{}, err
		}
		if err := s.awaitInbox(ctx, 1, "due_at > now() + interval '1 minute'"); err != nil {
			return measure{}, err
		}
		if _, err := s.tables.DB().ConnPool.ExecContext(ctx, copyWaitingKey, s.messages); err != nil {
			return measure{}, err
		}
		if err := errors.Join(s.settle(ctx), rest(ctx, s.scaled(5*time.Second))); err != nil {
			return measure{}, err
		}
		scanning.Store(0)
		period := s.scaled(40 * time.Second)
		if err := rest(ctx, period); err != nil {
			return measure{}, err
		}
		busy := 100 * float64(scanning.Load()) / float64(period)
		m, err := s.markerLatency(ctx, t, cap.WithKey("one more"))
		m.figures = map[string]float64{"% of the time in scans": busy}
		return m, err
	})})
}

// idleWatch finds the longest time in which an instance starts no message.
type idleWatch struct {
	mu      sync.Mutex
	last    []time.Time // for each instance
	longest time.Duration
}

func (w *idleWatch) started(instance int) {
	w.mu.Lock()
	defer w.mu.Unlock()
	now := time.Now()
	for i := range w.last {
		w.last[i] = cmp.Or(w.last[i], now)
	}
	w.longest = max(w.longest, now.Sub(slices.MinFunc(w.last, time.Time.Compare)))
	w.last[instance] = now
}

// burst gives each variant the same number of messages per instance.
func burst(o options) []scenario {
	on := func(instances int) variant {
		return variant{strconv.Itoa(instances) + " × 4 workers", 375 * instances, workload(func(ctx context.Context, s *service) (measure, error) {
			t, idle := newTally(s.messages), idleWatch{last: make([]time.Time, instances)}
			for i := range instances {
				err := s.addInstances(ctx, 1, subscribe.To(topic, func(ctx context.Context, body json.RawMessage) error {
					idle.started(i)
					return sleeping(100*time.Millisecond, t)(ctx, body)
				}, subscribe.Concurrency(4)))
				if err != nil {
					return measure{}, err
				}
			}
			m, err := s.throughput(ctx, t, 0, topic)
			idle.mu.Lock()
			defer idle.mu.Unlock()
			m.figures = map[string]float64{"s of longest idling": idle.longest.Seconds()}
			return m, err
		})}
	}
	if o.smoke {
		return onRabbit(o, "burst", 1, on(2))
	}
	return onRabbit(o, "burst", 1, on(1), on(16))
}
