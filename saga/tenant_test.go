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
	"github.com/capbus/gocap/operator"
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

// The saga passes through a signal without a tenant, a timeout, a failed compensation and its repair.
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
			if err := errors.Join(opErr, err, def.Signal(t.Context(), bus, cap.NoTx, "1", "approve", "yes")); err != nil {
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

func TestAnotherTenantsSagaIsRefused(t *testing.T) {
	t.Parallel()
	synctest.Test(t, func(t *testing.T) {
		def := tenantSaga()
		bus := captest.NewWith(t, func(o *cap.Options) {
			o.TenantHeader = "tenant"
			o.AllowUnroutable = true
		}, def.Coordinator())
		acme := cap.ContextWithTenant(t.Context(), "acme")
		other := cap.ContextWithTenant(t.Context(), "other")
		want := func(what string, err, wanted error) {
			t.Helper()
			if !errors.Is(err, wanted) {
				t.Errorf("%s: %v, want %v", what, err, wanted)
			}
		}
		_, err := def.Start(acme, bus, cap.NoTx, "7", "secret")
		want("the first Start", err, nil)
		_, err = def.Start(other, bus, cap.NoTx, "7", "")
		want("Start", err, saga.ErrOtherTenant)
		_, err = def.StartWithHeaders(t.Context(), bus, cap.NoTx, "7", "", map[string]string{"tenant": "other"})
		want("StartWithHeaders", err, saga.ErrOtherTenant)
		state, err := def.Get(other, bus, "7")
		want("Get", err, saga.ErrOtherTenant)
		waited, err := def.Wait(other, bus, "7")
		want("Wait", err, saga.ErrOtherTenant)
		if state.Data != "" || waited.Data != "" || state.Status != "" {
			t.Errorf("the other tenant has got %+v and %+v", state, waited)
		}
		want("Abort", def.Abort(other, bus, "7", "no"), saga.ErrOtherTenant)
		want("Signal", def.Signal(other, bus, cap.NoTx, "7", "approve", "yes"), nil)
		time.Sleep(10 * time.Second)

		op, err := bus.Operator()
		want("Operator", err, nil)
		failed, err := op.List(t.Context(), operator.Filter{Box: operator.Received, States: []operator.State{operator.Failed}}, operator.Page{})
		if err != nil || len(failed.Messages) != 1 || !strings.Contains(failed.Messages[0].LastError, saga.ErrOtherTenant.Error()) {
			t.Errorf("the signal has not failed: %+v, %v", failed, err)
		}
		for _, ctx := range []context.Context{acme, t.Context()} {
			if started, err := def.Start(ctx, bus, cap.NoTx, "7", ""); started || err != nil {
				t.Errorf("a repeated Start returns %t, %v", started, err)
			}
			if state, err := def.Get(ctx, bus, "7"); err != nil || state.Data != "secret" || state.Status != saga.Running || len(state.Steps[1].Calls) > 0 {
				t.Errorf("the saga has changed: %+v, %v", state, err)
			}
		}
		want("the owner's Abort", def.Abort(acme, bus, "7", "no"), nil)

		_, err = def.Start(t.Context(), bus, cap.NoTx, "8", "")
		want("Start without a tenant", err, nil)
		_, err = def.Get(other, bus, "8")
		want("Get of a saga without a tenant", err, nil)
	})
}
