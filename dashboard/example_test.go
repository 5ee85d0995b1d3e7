package dashboard_test

import (
	"context"
	"fmt"
	"net/http"
	"net/http/httptest"

	"github.com/capbus/gocap/dashboard"
	"github.com/capbus/gocap/storage/memstore"
)

// The dashboard is an http.Handler for any path that ends in a slash.
func Example() {
	const password = "read this from your secrets"
	d, err := dashboard.New(dashboard.Config{
		Storage:    memstore.New(memstore.Config{}), // inside a service, set Bus instead
		Authorizer: dashboard.BasicAuth(dashboard.Account{Name: "ops", Password: password, Role: dashboard.Operator}),
	})
	if err != nil {
		panic(err)
	}
	defer d.Close() // before the storage is closed

	mux := http.NewServeMux()
	mux.Handle("/dashboard/", d)

	request := httptest.NewRequestWithContext(context.Background(), http.MethodGet, "/dashboard/", nil)
	response := httptest.NewRecorder()
	mux.ServeHTTP(response, request)
	fmt.Println("anonymous:", response.Code)

	request.SetBasicAuth("ops", password)
	response = httptest.NewRecorder()
	mux.ServeHTTP(response, request)
	fmt.Println("logged in:", response.Code)
	// Output:
	// anonymous: 401
	// logged in: 200
}
