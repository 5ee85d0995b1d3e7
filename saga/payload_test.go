package saga_test

import (
	"context"
	"strings"
	"testing"
	"testing/synctest"
	"time"

	"github.com/capbus/gocap/cap"
	"github.com/capbus/gocap/cap/captest"
	"github.com/capbus/gocap/saga"
	"github.com/capbus/gocap/transport"
	"github.com/capbus/gocap/transport/memqueue"
)

// The types named charge that functions declare are releases of one type: they have the same name and package.
func chargingSaga() saga.Definition[int] {
	type charge struct{ OrderID, Cents int }
	return saga.Definition[int]{Name: "order", Steps: []saga.Step[int]{
		{Name: "pay", Action: saga.Send("charge", func(cents int) charge { return charge{7, cents} })},
	}}
}

// charged returns the payloads that a participant of P gets from chargingSaga.
func charged[P any](t *testing.T) (payloads []P) {
	t.Helper()
	def := chargingSaga()
	synctest.Test(t, func(t *testing.T) {
		bus := captest.New(t, def.Coordinator(), saga.Participant("charge", func(_ context.Context, p P) error {
			payloads = append(payloads, p)
			return nil
		}))
		if _, err := def.Start(t.Context(), bus, cap.NoTx, "7", 500); err != nil {
			t.Fatal(err)
		}
		time.Sleep(time.Minute)
	})
	return payloads
}

func TestParticipantRefusesARenamedField(t *testing.T) {
	t.Parallel()
	{
		type charge struct{ OrderID, AmountCents int }
		if got := charged[charge](t); len(got) != 0 {
			t.Errorf("with a renamed field, it got %+v", got)
		}
	}
	type charge struct{ OrderID, Cents, Tip int }
	if got := charged[charge](t); len(got) != 1 || got[0].Cents != 500 {
		t.Errorf("with an added field, it got %+v", got)
	}
	type otherType struct{ OrderID, Tip int }
	if got := charged[otherType](t); len(got) != 1 {
		t.Errorf("as a partial reader, it got %+v", got)
	}
}

type binaryQueue struct{ *memqueue.Queue }

func (q binaryQueue) Traits() transport.Traits {
	traits := q.Queue.Traits()
	traits.BinaryHeaders = true
	return traits
}

// A saga is stored as JSON, so its later commands would have another tenant.
func TestSagaRefusesABinaryTenant(t *testing.T) {
	t.Parallel()
	def := tenantSaga()
	bus := captest.NewWith(t, func(o *cap.Options) {
		o.TenantHeader = "tenant"
		o.Transport = binaryQueue{memqueue.New(memqueue.Config{})}
	}, def.Coordinator())
	if _, err := def.Start(cap.ContextWithTenant(t.Context(), "\x01\xff"), bus, cap.NoTx, "7", ""); err == nil || !strings.Contains(err.Error(), "UTF-8") {
		t.Errorf("got %v", err)
	}
}
