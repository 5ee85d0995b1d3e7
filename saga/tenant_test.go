package saga_test

import (
	"context"
	"errors"
	"slices"
	"strings"
	"sync"
	"testing"
	"testing/synctest"
	"time"

	"github.com/capbus/gocap/cap"
	"github.com/capbus/gocap/cap/captest"
	"github.com/capbus/gocap/saga"
	"github.com/capbus/gocap/subscribe"
)

func tenantSaga() saga.Definition[string] {
	same := func(s string) string { return s }
	return saga.Definition[string]{Name: "tenants", FinishedTopic: "finished", Steps: []saga.Step[string]{
		{Name: "approve", Action: saga.Await(func(*string, string) {}), Timeout: time.Minute},
		{Name: "book", Action: saga.Send("book", same), Compensate: saga.Send("unbook", same)},
		{Name: "confirm", Action: saga.Await(func(*string, string) {}), Timeout: time.Second},
	}}
}

// The saga passes through another tenant's signal, a timeout, a failed compensation and its repair.
func TestEveryMessageOfASagaHasItsTenant(t *testing.T) {
	t.Parallel()
	for _, tenant := range []string{"acme", ""} {
		synctest.Test(t, func(t *testing.T) {
			var mu sync.Mutex
			var topics []string
			record := func(next subscribe.Handler) subscribe.Handler {
				return subscribe.HandlerFunc(func(ctx context.Context, m *cap.Message) error {
					mu.Lock()
					isSignal, fails := len(topics) == 0, m.Topic == "unbook" && !slices.Contains(topics, "unbook")
					topics = append(topics, m.Topic)
					mu.Unlock()
					if got := cap.TenantFromContext(ctx); got != tenant && !isSignal {
						t.Errorf("%s %s has the tenant %q, want %q", m.Topic, m.Body, got, tenant)
					}
					if fails {
						return subscribe.Reject(errors.New("broken"))
					}
					return next.Handle(ctx, m)
				})
			}
			def, succeed := tenantSaga(), func(context.Context, string) error { return nil }
			bus := captest.NewWith(t, func(o *cap.Options) { o.TenantHeader, o.Middleware = "tenant", []subscribe.Middleware{record} },
				def.Coordinator(), saga.Participant("book", succeed), saga.Participant("unbook", succeed),
				subscribe.To("finished", func(context.Context, *cap.Message) error { return nil }))
			other := cap.ContextWithTenant(t.Context(), "other")
			op, opErr := bus.Operator()
			_, err := def.Start(cap.ContextWithTenant(t.Context(), tenant), bus, cap.NoTx, "1", "data")
			if err := errors.Join(opErr, err, def.Signal(other, bus, cap.NoTx, "1", "approve", "yes")); err != nil {
				t.Fatal(err)
			}
			time.Sleep(10 * time.Second)
			if r, err := op.RetrySaga(other, def.Name, "1"); err != nil || r.Refused > 0 {
				t.Fatal(r, err)
			}
			time.Sleep(10 * time.Second)
			mu.Lock()
			defer mu.Unlock()
			if !slices.Contains(topics, "finished") {
				t.Errorf("the saga has not finished: %q", topics)
			}
		})
	}
}

func TestStartRefusesATenantThatItCannotCarry(t *testing.T) {
	t.Parallel()
	for header, want := range map[string]string{"": "Options.TenantHeader", "tenant": "UTF-8"} {
		bus := captest.NewWith(t, func(o *cap.Options) { o.TenantHeader = header }, tenantSaga().Coordinator())
		_, err := tenantSaga().Start(cap.ContextWithTenant(t.Context(), "\xff"), bus, cap.NoTx, "1", "data")
		if err == nil || !strings.Contains(err.Error(), want) {
			t.Errorf("got %v, want an error with %q", err, want)
		}
	}
}
