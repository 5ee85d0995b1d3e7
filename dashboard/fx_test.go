//go:build !capnofx

package dashboard_test

import (
	"net/http"
	"net/http/httptest"
	"strings"
	"testing"

	"go.uber.org/fx"
	"go.uber.org/fx/fxtest"

	"github.com/capbus/gocap/cap"
	"github.com/capbus/gocap/dashboard"
	"github.com/capbus/gocap/storage/memstore"
	"github.com/capbus/gocap/transport/memqueue"
)

func TestModuleShowsTheApplicationsBus(t *testing.T) {
	t.Parallel()
	mux := http.NewServeMux()
	defer fxtest.New(t,
		fx.Supply(cap.Options{Storage: memstore.New(memstore.Config{}), Transport: memqueue.New(memqueue.Config{})}),
		fx.Supply(dashboard.Config{Authorizer: accounts()}),
		fx.Provide(cap.Module, dashboard.Module),
		fx.Invoke(func(d *dashboard.Dashboard) { mux.Handle("/dashboard/", d) }),
	).RequireStart().RequireStop()
	w, r := httptest.NewRecorder(), httptest.NewRequestWithContext(t.Context(), "GET", "/dashboard/instances", nil)
	r.SetBasicAuth("guest", "a long secret")
	if mux.ServeHTTP(w, r); !strings.Contains(w.Body.String(), "PID") {
		t.Errorf("status %d\n%s", w.Code, w.Body)
	}
}
