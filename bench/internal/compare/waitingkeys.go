package compare

import (
	"context"
	"encoding/json"
	"errors"
	"sync/atomic"
	"time"

	"github.com/capbus/gocap/cap"
	"github.com/capbus/gocap/internal/testkit/faultstore"
	"github.com/capbus/gocap/storage"
	"github.com/capbus/gocap/subscribe"
)

const (
	// markerBody identifies the one message whose latency a stage measures.
	markerBody = "1"
	// markerPatience is reported as the latency of a marker that takes longer.
	markerPatience = 20 * time.Second
)

var errPartnerDown = errors.New("the partner is down")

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

// copyWaitingKey copies the only inbox row under random keys.
const copyWaitingKey = `INSERT INTO cap_received
	(id, owner, due_at, added_at, updated_at, status, version, group_name, subscriber, name, message_id, ordering_key, headers, body)
SELECT gen_random_uuid(), owner, due_at, added_at, updated_at, status, version, group_name, subscriber, name,
	i::text::bytea, md5(i::text)::bytea, headers, body FROM cap_received, generate_series(2, $1::int) AS i`

func waitingKeys(o options) []scenario {
	return onRabbit(o, "waiting keys", 1, variant{"gocap", 100_000, workload(func(ctx context.Context, s *service) (measure, error) {
		var scanning, attempts atomic.Int64
		s.adjust = func(o *cap.Options) {
			o.ImmediateRetries = -1
			o.FailedRetryInterval = s.scaled(time.Second)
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
