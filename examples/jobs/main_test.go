package main

import (
	"context"
	"encoding/json"
	"errors"
	"fmt"
	"net/http"
	"net/http/httptest"
	"path/filepath"
	"testing"

	"github.com/capbus/gocap/cap"
	"github.com/capbus/gocap/cap/captest"
	"github.com/capbus/gocap/internal/testkit/examplelog"
	"github.com/capbus/gocap/internal/testkit/testwait"
	"github.com/capbus/gocap/operator"
	"github.com/capbus/gocap/storage/gormstore"
	"github.com/capbus/gocap/subscribe"
)

func must(t *testing.T, err error) {
	t.Helper()
	if err != nil {
		t.Fatal(err)
	}
}

// service is the example, with the API and the workers on one store or on two.
type service struct {
	t       *testing.T
	api     http.Handler
	workers *cap.Bus
}

func eachSetUp(t *testing.T, test func(t *testing.T, start func(renderFunc) service)) {
	t.Helper()
	for name, separate := range map[string]bool{"one process": false, "an API beside a worker": true} {
		t.Run(name, func(t *testing.T) {
			examplelog.Check(t, examplelog.Capture(), "the page is broken")
			test(t, func(render renderFunc) service { return startService(t, separate, render) })
		})
	}
}

func startService(t *testing.T, separate bool, render renderFunc) service {
	t.Helper()
	path := filepath.Join(t.TempDir(), "jobs.db")
	open := func() *gormstore.Store {
		store, err := openStore(path)
		must(t, err)
		t.Cleanup(func() { must(t, store.Close()) })
		return store
	}
	store := open()
	workers, err := startWorkers(t.Context(), store, render)
	must(t, err)
	t.Cleanup(func() { must(t, workers.Stop(context.WithoutCancel(t.Context()))) })
	bus := workers
	if separate {
		store = open()
		bus, err = startBus(t.Context(), store)
		must(t, err)
		t.Cleanup(func() { must(t, bus.Stop(context.WithoutCancel(t.Context()))) })
	}
	return service{t, routes(Exports{db: store.ContextDB(), bus: bus}), workers}
}

func (s service) send(method, target, key string) *httptest.ResponseRecorder {
	request := httptest.NewRequestWithContext(s.t.Context(), method, target, nil)
	request.Header.Set("Idempotency-Key", key)
	response := httptest.NewRecorder()
	s.api.ServeHTTP(response, request)
	return response
}

func (s service) call(method, target, key string) (export Export) {
	s.t.Helper()
	response := s.send(method, target, key)
	if err := json.Unmarshal(response.Body.Bytes(), &export); err != nil {
		s.t.Fatalf("%s %s: %d %s", method, target, response.Code, response.Body)
	}
	return export
}

func (s service) await(want Export) {
	s.t.Helper()
	testwait.Eventually(s.t, fmt.Sprintf("the export is %+v", want), func() bool { return s.call("GET", "/exports/"+want.ID, "") == want })
}

func renderAtOnce(_ context.Context, page int) (string, error) { return fmt.Sprint(page), nil }

// pausingAt returns a function that reports when it has reached a page, and waits there until resume is closed.
func pausingAt(at int, reached chan<- struct{}, resume <-chan struct{}) renderFunc {
	return func(ctx context.Context, page int) (string, error) {
		if page == at {
			reached <- struct{}{}
			select {
			case <-resume:
			case <-ctx.Done():
				return "", ctx.Err()
			}
		}
		return renderAtOnce(ctx, page)
	}
}

//nolint:paralleltest // the buses of the example share the default registry
func TestARepeatedRequestMakesOneExport(t *testing.T) {
	eachSetUp(t, func(t *testing.T, start func(renderFunc) service) {
		t.Helper()
		s := start(renderAtOnce)
		id := s.call("POST", "/users/ann/exports?pages=2", "key").ID
		done := Export{ID: id, State: Done, Pages: 2, Rendered: 2, Result: "12"}
		s.await(done)
		if again := s.call("POST", "/users/ann/exports?pages=2&urgent", "key"); again != done {
			t.Errorf("the repeated request got %+v", again)
		}
		captest.RequireHandled(t, s.workers)
		op, err := s.workers.Operator()
		must(t, err)
		deleted, err := op.Delete(t.Context(), operator.Published, id)
		must(t, err)
		if again := s.call("POST", "/users/ann/exports?pages=2", "key"); deleted.Done != 1 || again != done {
			t.Errorf("after %d messages were deleted, the repeated request got %+v", deleted.Done, again)
		}
		if other := s.call("POST", "/users/bob/exports?pages=2", "key"); other.ID == id {
			t.Error("another user's key gave the same export")
		}
		if code := s.send("POST", "/users/ann/exports?pages=2", "").Code; code != http.StatusBadRequest {
			t.Errorf("a request without a key got %d", code)
		}
		if code := s.send("GET", "/exports/unknown", "").Code; code != http.StatusNotFound {
			t.Errorf("an unknown export got %d", code)
		}
	})
}

//nolint:paralleltest // the buses of the example share the default registry
func TestAnUrgentExportOvertakesAndOthersAreCancelled(t *testing.T) {
	eachSetUp(t, func(t *testing.T, start func(renderFunc) service) {
		t.Helper()
		reached, resume := make(chan struct{}, 2), make(chan struct{})
		s := start(pausingAt(2, reached, resume))
		running := s.call("POST", "/users/ann/exports?pages=5", "running").ID
		testwait.Receive(t, "the second page", reached)
		s.await(Export{ID: running, State: Open, Pages: 5, Rendered: 1})
		waiting := s.call("POST", "/users/ann/exports?pages=5", "waiting").ID

		urgent := s.call("POST", "/users/ann/exports?pages=1&urgent", "urgent").ID
		done := Export{ID: urgent, State: Done, Pages: 1, Rendered: 1, Result: "1"}
		s.await(done)

		for _, id := range []string{running, waiting, urgent} {
			s.call("DELETE", "/exports/"+id, "")
		}
		close(resume)
		captest.RequireHandled(t, s.workers)
		s.await(Export{ID: running, State: Cancelled, Pages: 5, Rendered: 2})
		s.await(Export{ID: waiting, State: Cancelled, Pages: 5})
		s.await(done)
	})
}

//nolint:paralleltest // the buses of the example share the default registry
func TestAFailedExportShowsAsFailed(t *testing.T) {
	eachSetUp(t, func(_ *testing.T, start func(renderFunc) service) {
		s := start(func(context.Context, int) (string, error) {
			return "", subscribe.Reject(errors.New("the page is broken"))
		})
		id := s.call("POST", "/users/ann/exports?pages=1", "key").ID
		s.await(Export{ID: id, State: Failed, Pages: 1})
	})
}
