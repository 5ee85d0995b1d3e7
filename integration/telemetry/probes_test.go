package telemetry

import (
	"context"
	"net/http"
	"sync/atomic"
	"testing"
	"testing/synctest"
	"time"

	"github.com/capbus/gocap/cap/caphealth"
	"github.com/capbus/gocap/cap/capotel"
	"github.com/capbus/gocap/storage"
	"github.com/capbus/gocap/storage/memstore"
	"github.com/capbus/gocap/transport"
)

// outage makes checks wait for their deadline.
type outage struct{ atomic.Bool }

func (o *outage) check(ctx context.Context) error {
	if o.Load() {
		<-ctx.Done()
	}
	return ctx.Err()
}

type hangingStore struct {
	*memstore.Store

	down outage
}

func (s *hangingStore) Check(ctx context.Context) error { return s.down.check(ctx) }

func (s *hangingStore) Waiting(ctx context.Context, box storage.Box, version string, limit int) ([]storage.Waiting, error) {
	if err := s.down.check(ctx); err != nil {
		return nil, err
	}
	return s.Store.Waiting(ctx, box, version, limit)
}

type hangingBroker struct {
	transport.Transport

	down outage
}

func (b *hangingBroker) Check(ctx context.Context) error { return b.down.check(ctx) }

func TestProbesAndGaugesWhileDependenciesHang(t *testing.T) {
	t.Parallel()
	synctest.Test(t, func(t *testing.T) {
		opts := options()
		store, broker := &hangingStore{Store: memstore.New(memstore.Config{})}, &hangingBroker{Transport: opts.Transport}
		opts.Storage, opts.Transport = store, broker
		s := newService(t, opts, capotel.Config{})
		probes := caphealth.Handler(s.Bus)
		want := func(when string, livez, readyz, healthz int) {
			for path, status := range map[string]int{"/livez": livez, "/ops/readyz": readyz, "/healthz": healthz} {
				began := time.Now()
				w := get(probes, path)
				if body := w.Body.String(); w.Code != status || body != "ok\n" && body != "unavailable\n" {
					t.Errorf("%s: %s returns %d %q, want %d", when, path, w.Code, body, status)
				}
				if status == http.StatusOK && time.Since(began) > 0 {
					t.Errorf("%s: %s waited for a dependency that it does not need", when, path)
				}
			}
		}
		want("before Start", 200, 503, 503)
		must(t, s.Start(t.Context()))
		want("running", 200, 200, 200)
		broker.down.Store(true)
		want("the broker hangs", 200, 200, 503)
		store.down.Store(true)
		want("the database hangs", 200, 503, 503)

		s.wantMetrics(t, map[string]float64{`gocap_health "storage"`: 0, `gocap_health "alive"`: 1})
		if got := s.values(t, "gocap_backlog_age_seconds"); got != nil {
			t.Errorf("an unreadable backlog is reported as %v", got)
		}
		if w := get(probes, "/live"); w.Code != http.StatusNotFound {
			t.Errorf("an unknown probe returns %d", w.Code)
		}
	})
}
