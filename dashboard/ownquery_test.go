package dashboard_test

import (
	"net/http"
	"net/http/httptest"
	"testing"

	"github.com/capbus/gocap/dashboard"
	"github.com/capbus/gocap/internal/testkit/testbuffer"
	"github.com/capbus/gocap/storage/memstore"
)

func TestQueryMayBeOverwrittenAfterTheResponse(t *testing.T) {
	t.Parallel()
	var topic string
	keep := func(r *http.Request) dashboard.User {
		topic = r.FormValue("topic")
		return dashboard.User{Role: dashboard.Viewer}
	}
	d, err := dashboard.New(dashboard.Config{Storage: memstore.New(memstore.Config{}), Authorizer: dashboard.AuthorizerFunc(keep)})
	if err != nil {
		t.Fatal(err)
	}
	defer d.Close()
	var memory testbuffer.Request
	r := httptest.NewRequest(http.MethodGet, "/messages", nil)
	r.URL.RawQuery = memory.String("topic=orders")
	d.ServeHTTP(httptest.NewRecorder(), r)
	memory.End()
	if topic != "orders" {
		t.Errorf("the filter's topic has become %q", topic)
	}
}
