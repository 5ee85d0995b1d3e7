package saga

import (
	"context"
	"errors"
	"fmt"
	"reflect"
	"strings"

	"github.com/capbus/gocap/cap"
	"github.com/capbus/gocap/internal/message/envelope"
	"github.com/capbus/gocap/internal/message/jsonbody"
	"github.com/capbus/gocap/internal/message/tenant"
	"github.com/capbus/gocap/internal/sqltx/tx/ctxtx"
	"github.com/capbus/gocap/storage"
	"github.com/capbus/gocap/transport"
)

// Signal ends the wait of a step whose action is Await. The payload has the type that
// Await names. The signal is a message in tx, which is as for cap.Publish, so any service
// may send it. It may come before the step's turn, or shortly before the saga's start.
// Only a step's first signal counts. The coordinator fails the message permanently if the saga belongs to
// another tenant than ctx.
func (d Definition[D]) Signal(ctx context.Context, bus *cap.Bus, tx cap.Tx, id, step string, payload any) error {
	if err := d.signal(ctx, bus, tx, id, step, payload); err != nil {
		return fmt.Errorf("saga %s: signal %.100s to %.255q: %w", d.Name, step, id, err)
	}
	return nil
}

func (d Definition[D]) signal(ctx context.Context, bus *cap.Bus, tx cap.Tx, id, step string, payload any) error {
	if err := checkTarget(bus, id); err != nil {
		return err
	}
	i := d.stepIndex(step)
	if i < 0 || !d.Steps[i].Action.awaits {
		return errors.New("there is no such step whose Action is saga.Await")
	}
	want := d.Steps[i].Action.received
	if got := reflect.TypeOf(payload); want.Kind() != reflect.Interface && (got == nil || jsonbody.Indirect(got) != jsonbody.Indirect(want)) {
		return fmt.Errorf("the payload is a %T, and the step awaits a %s", payload, want)
	}
	encoded, err := transport.JSON.Encode(payload)
	if err != nil {
		return err
	}
	signal := reply{Saga: d.Name, ID: id, Step: step, Op: opSignal, Result: encoded}
	return bus.Publish(envelope.RequireIf(ctx, d.encrypted(bus)), tx, d.replyTopic(), signal, cap.WithCodec(transport.JSON))
}

// Abort makes a saga compensate, and does nothing if it does so already. It fails with
// ErrTooLate after the point of no return, after or beside an action without a compensation,
// and once every action has succeeded. If such an action is in flight alone, the saga is
// compensated only if it can still be cancelled; Wait reports which. It fails with ErrOtherTenant if the
// saga belongs to another tenant than ctx.
//
// The bus must be on the coordinator's storage. In a handler, the abort commits with the
// inbox transaction. Elsewhere, or if ctx has cap.NoTx, it commits at once, so call it outside your own transaction.
func (d Definition[D]) Abort(ctx context.Context, bus *cap.Bus, id, reason string) error {
	if err := d.abort(ctx, bus, id, reason); err != nil {
		return fmt.Errorf("saga %s: abort %.255q: %w", d.Name, id, err)
	}
	return nil
}

func (d Definition[D]) abort(ctx context.Context, bus *cap.Bus, id, reason string) error {
	id = strings.Clone(id) // the storage may keep it until the transaction ends
	if reason == "" {
		return errors.New("the reason is empty")
	}
	store, err := storeOf(bus)
	if err = errors.Join(err, checkTarget(bus, id)); err != nil {
		return err
	}
	s := session{bus: bus, store: store}
	abort := func(ctx context.Context, tx storage.Tx) error {
		if err := s.checkStored(ctx, tx, d.Name, id); err != nil {
			return err
		}
		return store.Abort(ctx, tx, d.Name, id, reason)
	}
	if cap.BusFromContext(ctx) == bus && !ctxtx.From(ctx).Declined {
		if tx, err := storage.TxFromContext(tenant.OfHandler(ctx)); err == nil {
			return abort(ctx, tx)
		} else if !errors.Is(err, storage.ErrNoTx) {
			return err
		}
	}
	return s.inTx(ctx, abort)
}
