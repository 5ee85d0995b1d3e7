package telemetry

import (
	"bytes"
	"context"
	"errors"
	"net"
	"slices"
	"strings"
	"sync/atomic"
	"testing"

	"github.com/exaring/otelpgx"
	"github.com/jackc/pgx/v5"
	"github.com/jackc/pgx/v5/pgconn"
	"github.com/jackc/pgx/v5/pgxpool"
	sdktrace "go.opentelemetry.io/otel/sdk/trace"
	"go.opentelemetry.io/otel/sdk/trace/tracetest"
	"gorm.io/gorm"

	"github.com/capbus/gocap/cap"
	"github.com/capbus/gocap/cap/capotel"
	"github.com/capbus/gocap/integration/internal/harness"
	"github.com/capbus/gocap/internal/testkit/testwait"
	"github.com/capbus/gocap/storage"
	"github.com/capbus/gocap/storage/gormstore"
	"github.com/capbus/gocap/storage/pgxstore"
	"github.com/capbus/gocap/storage/pgxtx"
	"github.com/capbus/gocap/storage/postgres"
	"github.com/capbus/gocap/subscribe"
)

const (
	createCharges = "CREATE TABLE charges (n integer)"
	insertCharge  = "INSERT INTO charges VALUES ($1)"
)

// newOtelpgx returns otelpgx's tracer, and the recorder of its spans.
func newOtelpgx() (*otelpgx.Tracer, *tracetest.SpanRecorder) {
	recorder := tracetest.NewSpanRecorder()
	provider := sdktrace.NewTracerProvider(sdktrace.WithSpanProcessor(recorder))
	return otelpgx.NewTracer(otelpgx.WithTracerProvider(provider)), recorder
}

// statementsInTrace returns the SQL texts of the spans that belong to the trace of parent.
func statementsInTrace(recorder *tracetest.SpanRecorder, parent sdktrace.ReadOnlySpan) (texts []string) {
	for _, span := range recorder.Ended() {
		for _, a := range span.Attributes() {
			if a.Key == "db.query.text" && span.SpanContext().TraceID() == parent.SpanContext().TraceID() {
				texts = append(texts, a.Value.AsString())
			}
		}
	}
	return texts
}

// wantInHandlersTrace expects a span for a statement with each prefix in the trace of the first handler call.
func (s *service) wantInHandlersTrace(t *testing.T, recorder *tracetest.SpanRecorder, prefixes ...string) {
	t.Helper()
	for _, prefix := range prefixes {
		testwait.Eventually(t, "the handler's trace has "+prefix, func() bool {
			ended := s.recorder.Ended()
			i := slices.IndexFunc(ended, func(span sdktrace.ReadOnlySpan) bool { return strings.HasPrefix(span.Name(), "process") })
			return i >= 0 && slices.ContainsFunc(statementsInTrace(recorder, ended[i]), func(text string) bool { return strings.HasPrefix(text, prefix) })
		})
	}
}

// pipelineWatch notices a write in which COMMIT follows another statement.
type pipelineWatch struct {
	net.Conn

	seen *atomic.Bool
}

func (c pipelineWatch) Write(p []byte) (int, error) {
	if p[0] != 'Q' && bytes.Contains(p, []byte("commit\x00")) {
		c.seen.Store(true)
	}
	return c.Conn.Write(p)
}

func TestOtelpgxAsTheTracerOfOpen(t *testing.T) {
	t.Parallel()
	tracer, recorder := newOtelpgx()
	var pipelined atomic.Bool
	store, err := postgres.Open(harness.NewPostgres(t), postgres.Config{
		Tracer: tracer, GORM: harness.QuietGORM(),
		BeforeConnect: func(_ context.Context, c *pgx.ConnConfig) error {
			c.AfterNetConnect = func(_ context.Context, _ *pgconn.Config, c net.Conn) (net.Conn, error) {
				return pipelineWatch{c, &pipelined}, nil
			}
			return nil
		},
	})
	must(t, err)
	t.Cleanup(func() { must(t, store.Close()) })
	must(t, store.DB().Exec(createCharges).Error)
	opts := options(subscribe.To("order", gormstore.Handle(func(_ context.Context, tx *gorm.DB, n int) error {
		if err := tx.Exec(insertCharge, n).Error; err != nil || n > 0 {
			return err
		}
		return tx.Commit().Error // the pool's own tracer refuses it
	}), subscribe.FailedRetryCount(1)))
	opts.Storage = store
	s := start(t, opts, capotel.Config{})

	must(t, s.Publish(t.Context(), cap.NoTx, "order", 1))
	s.wantInHandlersTrace(t, recorder, "begin", insertCharge)
	harness.WaitIdle(t, store.DB())
	if !pipelined.Load() {
		t.Error("the success and COMMIT were sent separately")
	}
	must(t, s.Publish(t.Context(), cap.NoTx, "order", 0))
	testwait.Eventually(t, "the handler that commits has failed", func() bool {
		return harness.Int(t, store.DB(), "SELECT count(*) FROM cap_received WHERE status = ?", int(storage.Failed)) == 1
	})
	harness.SameElements(t, harness.Strings(t, store.DB(), "SELECT n FROM charges"), []string{"1"})
}

func TestOtelpgxBehindTheTracerOfPgxtx(t *testing.T) {
	t.Parallel()
	tracer, recorder := newOtelpgx()
	cfg, err := pgxpool.ParseConfig(harness.NewPostgres(t))
	must(t, err)
	cfg.ConnConfig.Tracer = pgxtx.Tracer{Next: tracer}
	pool, err := pgxpool.NewWithConfig(t.Context(), cfg)
	must(t, err)
	t.Cleanup(pool.Close)
	store := pgxstore.New(pool, pgxstore.Config{})
	t.Cleanup(func() { must(t, store.Close()) })
	must(t, store.DB().Exec(createCharges).Error)
	opts := options(subscribe.To("order", pgxstore.Handle(func(ctx context.Context, tx pgx.Tx, n int) error {
		_, err := tx.Exec(ctx, insertCharge, n)
		return err
	})))
	opts.Storage = store
	s := start(t, opts, capotel.Config{})

	must(t, pgx.BeginFunc(t.Context(), pool, func(tx pgx.Tx) error {
		w, err := store.Bind(tx)
		must(t, err)
		if _, ok := storage.As[storage.EndNotifier](w); !ok {
			return errors.New("the end of the transaction will not be reported")
		}
		return s.Publish(t.Context(), tx, "order", 1)
	}))
	s.wantInHandlersTrace(t, recorder, insertCharge)
	harness.WaitIdle(t, store.DB())
	harness.SameElements(t, harness.Strings(t, store.DB(), "SELECT n FROM charges"), []string{"1"})
}
