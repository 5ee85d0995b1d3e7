package browser

import (
	"io"
	"net/http"
	"net/http/httptest"
	"strings"
	"sync/atomic"
	"testing"

	"github.com/go-rod/rod/lib/proto"

	"github.com/capbus/gocap/integration/internal/harness"
	"github.com/capbus/gocap/internal/testkit/testenv"
)

func TestADoubleClickInTheQuickstartCreatesOneProduct(t *testing.T) { //nolint:paralleltest // several browsers at once starve the servers
	testenv.Full(t)
	answer := make(chan struct{})
	mux := http.NewServeMux()
	mux.HandleFunc("GET /{$}", func(w http.ResponseWriter, r *http.Request) {
		http.ServeFile(w, r, "../../examples/quickstart/page.html")
	})
	mux.HandleFunc("POST /products", func(w http.ResponseWriter, r *http.Request) {
		_, _ = io.Copy(io.Discard, r.Body)
		select {
		case <-answer:
			w.WriteHeader(http.StatusCreated)
		case <-r.Context().Done():
		}
	})
	server := httptest.NewServer(mux)
	t.Cleanup(server.Close)
	b := openBrowser(t, server.URL)
	b.visit("/")
	b.MustEval(`() => { window.submits = 0; addEventListener("submit", () => submits++) }`)
	b.MustElement("#name").MustInput("Tea")
	b.MustElement("#submit").MustHover()
	for range 2 {
		harness.Must(t, b.Mouse.Click(proto.InputMouseButtonLeft, 1))
	}
	close(answer)
	b.MustWait(`() => document.querySelector("#name").value == "" && !document.querySelector("#submit").disabled`)
	if submits := b.MustEval(`() => submits`).Int(); submits != 1 {
		t.Errorf("the form was sent %d times", submits)
	}
}

func TestADoubleClickInTheQuickstartDeletesOneProduct(t *testing.T) { //nolint:paralleltest // several browsers at once starve the servers
	testenv.Full(t)
	var deleted atomic.Int64
	mux := http.NewServeMux()
	mux.HandleFunc("GET /{$}", func(w http.ResponseWriter, r *http.Request) {
		http.ServeFile(w, r, "../../examples/quickstart/page.html")
	})
	mux.HandleFunc("GET /status", func(w http.ResponseWriter, _ *http.Request) {
		products := []string{`{"id":1,"name":"Tea"}`, `{"id":2,"name":"Tea"}`, `{"id":3,"name":"Tea"}`}[deleted.Load():]
		_, _ = io.WriteString(w, `{"tables":{},"messages":[],"products":[`+strings.Join(products, ",")+`]}`)
	})
	mux.HandleFunc("DELETE /products/{id}", func(http.ResponseWriter, *http.Request) { deleted.Add(1) })
	server := httptest.NewServer(mux)
	t.Cleanup(server.Close)
	b := openBrowser(t, server.URL)
	b.visit("/")
	b.MustEval(`() => {
		const send = fetch
		window.deletions = 0
		window.fetch = (path, options) => { deletions += options.method === "DELETE"; return send(path, options) }
		addEventListener("click", ({ target }) => { window.clicked = target.id })
	}`)
	b.MustSetViewport(375, 560, 1, false)
	if right := b.MustElement("#delete-1").MustEval(`() => this.getBoundingClientRect().right`).Num(); right > 375 {
		t.Errorf("on a phone, Delete ends at pixel %.0f", right)
	}
	b.MustElement("#delete-1").MustHover()
	harness.Must(t, b.Mouse.Click(proto.InputMouseButtonLeft, 1))
	b.MustWait(`() => !document.querySelector("#delete-1")`)
	harness.Must(t, b.Mouse.Click(proto.InputMouseButtonLeft, 2)) // the second of a double click
	b.MustWait(`() => clicked === "delete-2"`)
	if deletions := b.MustEval(`() => deletions`).Int(); deletions != 1 {
		t.Errorf("%d products were deleted", deletions)
	}
}
