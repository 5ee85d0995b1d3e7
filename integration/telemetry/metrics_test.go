package telemetry

import (
	"context"
	"errors"
	"fmt"
	"slices"
	"sync/atomic"
	"testing"
	"testing/synctest"
	"time"

	"go.opentelemetry.io/otel/attribute"

	"github.com/capbus/gocap/cap"
	"github.com/capbus/gocap/cap/capotel"
	"github.com/capbus/gocap/cap/captest"
	"github.com/capbus/gocap/operator"
	"github.com/capbus/gocap/storage"
	"github.com/capbus/gocap/subscribe"
	"github.com/capbus/gocap/transport/memqueue"
)

func TestPanicHasItsOwnErrorType(t *testing.T) {
	t.Parallel()
	synctest.Test(t, func(t *testing.T) {
		s := start(t, options(subscribe.To("t", func(context.Context, int) error { panic("broken") }, subscribe.FailedRetryCount(1))), capotel.Config{})
		must(t, s.Publish(t.Context(), cap.NoTx, "t", 1))
		time.Sleep(time.Minute)
		s.wantMetrics(t, map[string]float64{`messaging_process_duration_seconds_count error_type="panic"`: 1})
		wantAttributes(t, s.spans(t, "process t", 1)[0], map[attribute.Key]string{"error.type": "panic"})
	})
}

type withRiskyDefault struct{ storage.Storage }

func (w withRiskyDefault) Unwrap() storage.Storage { return w.Storage }

func (withRiskyDefault) Risks() []storage.Risk {
	return []storage.Risk{{Kind: storage.RiskDefault, Text: "the pool has no limit"}}
}

func TestSettingsAreNotCountedAsWarnings(t *testing.T) {
	t.Parallel()
	synctest.Test(t, func(t *testing.T) {
		opts := options()
		opts.Storage = withRiskyDefault{opts.Storage}
		s := start(t, opts, capotel.Config{})
		time.Sleep(time.Minute)
		if len(s.Health(t.Context()).Settings) == 0 {
			t.Error("the setting is not listed")
		}
		s.wantMetrics(t, map[string]float64{`gocap_notes`: 0})
	})
}

func TestMetricsOfEachOutcome(t *testing.T) {
	t.Parallel()
	synctest.Test(t, func(t *testing.T) {
		var rejectedAt atomic.Int64 // the handler may have to wait for a worker
		s := start(t, options(
			subscribe.To("slow", func(context.Context, int) error { time.Sleep(2 * time.Second); return nil }),
			subscribe.To("failing", func(context.Context, int) error { return errors.New("declined") }, subscribe.FailedRetryCount(3)),
			subscribe.To("rejected", func(context.Context, int) error {
				rejectedAt.Store(time.Now().Unix())
				return subscribe.Reject(nil)
			}),
			subscribe.To("snoozed", func(context.Context, int) error { return subscribe.Snooze(time.Hour) }),
			subscribe.To("hanging", func(ctx context.Context, _ int) error { <-ctx.Done(); return ctx.Err() },
				subscribe.Timeout(time.Second), subscribe.FailedRetryCount(1)),
		), capotel.Config{Attributes: []attribute.KeyValue{attribute.String("bus", "main")}})
		for _, topic := range []string{"slow", "slow", "failing", "rejected", "snoozed", "hanging", "unknown"} {
			must(t, s.Publish(t.Context(), cap.NoTx, topic, 1))
		}
		must(t, s.Publish(t.Context(), cap.NoTx, "slow", 1, cap.WithDelay(time.Hour)))
		time.Sleep(time.Minute)
		s.wantMetrics(t, map[string]float64{
			`messaging_client_operation_duration_seconds_count "slow" "create"`: 3,
			`gocap_published_total "slow"`:                                      3,
			`messaging_client_sent_messages_total "slow" bus="main"`:            2,
			`messaging_client_consumed_messages_total "failing"`:                3,
			`messaging_process_duration_seconds_sum "slow"`:                     4,
			`messaging_process_duration_seconds_count error_type="_OTHER"`:      3,
			`messaging_process_duration_seconds_count error_type="rejected"`:    1,
			`messaging_process_duration_seconds_count error_type="timeout"`:     1,
			`gocap_retries_total "failing"`:                                     2,
			`gocap_failures_total "failing"`:                                    1,
			`gocap_last_failure_time_seconds "rejected"`:                        float64(rejectedAt.Load()),
			`gocap_messages "billing" "failed" bus="main"`:                      3,
			`gocap_messages "published" "failed"`:                               0,
			`gocap_messages "published" "delayed"`:                              1,
			`gocap_unroutable_topics`:                                           1,
			`gocap_notes`:                                                       float64(len(s.Health(t.Context()).Notes)),
		})
		wantAttributes(t, s.spans(t, "process snoozed", 1)[0], map[attribute.Key]string{"gocap.snoozed": "true", "error.type": ""})
	})
}

func TestAnExpiredMessageIsCountedButNotAsAFailure(t *testing.T) {
	t.Parallel()
	synctest.Test(t, func(t *testing.T) {
		s := start(t, options(subscribe.To("code", succeed)), capotel.Config{})
		must(t, s.Pause("billing"))
		must(t, s.Publish(t.Context(), cap.NoTx, "code", 1, cap.WithLifetime(time.Second)))
		time.Sleep(2 * time.Second)
		must(t, s.Resume("billing"))
		time.Sleep(time.Minute)
		s.wantMetrics(t, map[string]float64{`gocap_expired_total "code"`: 1, `gocap_messages "billing" "failed"`: 0})
	})
}

func TestGaugesFollowAnOutage(t *testing.T) {
	t.Parallel()
	synctest.Test(t, func(t *testing.T) {
		release := make(chan struct{})
		opts := options(subscribe.To("order", func(context.Context, int) error { <-release; return nil }))
		s, broker := start(t, opts, capotel.Config{}), opts.Transport.(*memqueue.Queue)
		must(t, s.Publish(t.Context(), cap.NoTx, "order", 1))
		time.Sleep(10 * time.Second)
		broker.Disconnect()
		must(t, s.Publish(t.Context(), cap.NoTx, "order", 2))
		time.Sleep(20 * time.Second)
		s.wantMetrics(t, map[string]float64{
			`gocap_backlog_age_seconds "published"`: 20, `gocap_backlog_overdue_seconds "billing"`: 30,
			`gocap_messages "published" "scheduled"`: 1, `gocap_messages "billing" "scheduled"`: 1,
			`gocap_health "ok"`: 0, `gocap_health "transport"`: 0, `gocap_health "ready"`: 1, `gocap_group_paused`: 0,
		})
		s.wantMetrics(t, map[string]float64{`messaging_client_sent_messages_total error_type="unavailable"`: 1})
		close(release)
		broker.Reconnect()
		time.Sleep(2 * time.Minute)
		must(t, s.Pause("billing"))
		s.wantMetrics(t, map[string]float64{
			`gocap_backlog_age_seconds "published"`: 0, `gocap_messages "billing" "scheduled"`: 0, `gocap_health "ok"`: 1, `gocap_group_paused`: 1, `gocap_subscription_paused`: 0,
		})
		must(t, s.gauges.Unregister())
		if got := s.values(t, "gocap_health"); got != nil {
			t.Errorf("gauges after Unregister: %v", got)
		}
		s.wantMetrics(t, map[string]float64{`messaging_client_consumed_messages_total "order"`: 2})
	})
}

func TestConcurrentHandlersAreAllCounted(t *testing.T) {
	t.Parallel()
	synctest.Test(t, func(t *testing.T) {
		s := start(t, options(subscribe.To("#", succeed, subscribe.Concurrency(16))), capotel.Config{})
		want := map[string]float64{}
		for i := range 20 {
			topic := fmt.Sprint("topic.", i)
			must(t, s.PublishMany(t.Context(), cap.NoTx, slices.Repeat([]cap.Outgoing{{Topic: topic, Msg: 1}}, 16)...))
			want[`messaging_client_consumed_messages_total "`+topic+`"`], want[`messaging_client_sent_messages_total "`+topic+`"`] = 16, 16
		}
		captest.Drain(t, s.Bus)
		s.wantMetrics(t, want)
	})
}

func TestTopicLabelsAreBounded(t *testing.T) {
	t.Parallel()
	synctest.Test(t, func(t *testing.T) {
		s := start(t, options(subscribe.To("#", succeed)), capotel.Config{MaxTopics: 3})
		for i := range 50 {
			must(t, s.Publish(t.Context(), cap.NoTx, fmt.Sprint("user.", i), i))
		}
		captest.Drain(t, s.Bus)
		if got := s.values(t, "messaging_process_duration_seconds_count"); len(got) != 4 {
			t.Errorf("series: %v, want three topics and _other", got)
		}
		s.wantMetrics(t, map[string]float64{`messaging_client_sent_messages_total "_other"`: 47})
		wantAttributes(t, s.spans(t, "create", 47)[0], map[attribute.Key]string{"messaging.destination.name": "user.3"})
	})
}

func TestAGaugeFollowsTheCircuitBreaker(t *testing.T) {
	t.Parallel()
	synctest.Test(t, func(t *testing.T) {
		var up atomic.Bool
		s := start(t, options(subscribe.To("t", func(context.Context, int) error {
			if up.Load() {
				return nil
			}
			return errors.New("down")
		}, subscribe.Name("mail"), subscribe.CircuitBreaker(subscribe.BreakerConfig{}))), capotel.Config{})
		for i := range 30 {
			must(t, s.Publish(t.Context(), cap.NoTx, "t", i))
		}
		for _, want := range []float64{1, 0} {
			time.Sleep(time.Minute)
			s.wantMetrics(t, map[string]float64{`gocap_breaker_open "billing" gocap_subscriber="mail"`: want})
			up.Store(true)
		}
	})
}

func TestAPausedSubscriptionHasAGaugeAndIsNotOverdue(t *testing.T) {
	t.Parallel()
	synctest.Test(t, func(t *testing.T) {
		s := start(t, options(subscribe.To("order", func(context.Context, int) error { return nil })), capotel.Config{})
		op, err := s.Operator()
		must(t, err)
		_, err = op.PauseSubscription(t.Context(), operator.SubscriptionID{Group: "billing", Subscriber: "order"}, operator.PauseOptions{})
		must(t, err)
		synctest.Wait()
		must(t, s.Publish(t.Context(), cap.NoTx, "order", 1))
		time.Sleep(10 * time.Minute)
		s.wantMetrics(t, map[string]float64{
			`gocap_subscription_paused "order"`: 1, `gocap_backlog_overdue_seconds "billing"`: 0, `gocap_messages "billing" "scheduled"`: 1, `gocap_health "ok"`: 1,
		})
	})
}
