package main

import (
	"context"
	"net/http"
	"net/http/httptest"
	"strings"
	"sync/atomic"
	"testing"
	"testing/synctest"
	"time"

	"github.com/capbus/gocap/dashboard"
	"github.com/capbus/gocap/internal/testkit/examplelog"
)

func must(t *testing.T, err error) {
	t.Helper()
	if err != nil {
		t.Fatal(err)
	}
}

func overview(t *testing.T, cfg dashboard.Config) string {
	t.Helper()
	cfg.Authorizer = dashboard.AuthorizerFunc(localUser)
	board, err := dashboard.New(cfg)
	must(t, err)
	w, r := httptest.NewRecorder(), httptest.NewRequestWithContext(t.Context(), http.MethodGet, "http://localhost/", nil)
	r.RemoteAddr = "127.0.0.1:1"
	board.ServeHTTP(w, r)
	return w.Body.String()
}

func TestTheFloodDelaysNobodyAndTheOutageShows(t *testing.T) {
	t.Parallel()
	examplelog.Check(t, examplelog.Capture(), errMailDown.Error())
	synctest.Test(t, func(t *testing.T) {
		var prompt atomic.Int64
		bus, err := newBus(12*time.Second, func(_ string, waited time.Duration) {
			if waited < time.Second {
				prompt.Add(1)
			}
		})
		must(t, err)
		must(t, bus.Start(t.Context()))
		defer func() { must(t, bus.Stop(t.Context())) }()
		wantShown := func(want int) {
			for kind, cfg := range map[string]dashboard.Config{"embedded": {Bus: bus}, "stand-alone": {Storage: bus.Options().Storage}} {
				if page := overview(t, cfg); strings.Count(page, "circuit breaker") != want || strings.Count(page, errMailDown.Error()) != want {
					t.Errorf("the %s dashboard must show the breaker and its error %d times:\n%s", kind, want, page)
				}
			}
		}

		ctx, cancel := context.WithTimeout(t.Context(), 11*time.Second)
		defer cancel()
		must(t, sendRequests(ctx, bus, 600))
		if n := prompt.Load(); n != 5 {
			t.Errorf("%d of the other tenants' 5 reports took less than a second", n)
		}
		wantShown(1)
		time.Sleep(20 * time.Second)
		wantShown(0)
	})
}
