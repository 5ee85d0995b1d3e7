package cap

import (
	"context"
	"fmt"
	"sync"
	"sync/atomic"

	"github.com/capbus/gocap/internal/bridge/handlercall"
	"github.com/capbus/gocap/internal/diag/callsite"
	"github.com/capbus/gocap/internal/sqltx/pool/txlimit"
)

const (
	passTheContext = "; pass the outer transaction's context on, with cap.ContextWithTx(ctx, cap.NoTx) if a separate transaction is intended"
	nestedRequest  = "JoinTx or InTx has to wait for the pool's last connection, because open transactions make this call without their context" + passTheContext
	stalledRequest = "JoinTx or InTx has waited for a connection while no transaction of the pool began or ended for a minute, as happens if those " +
		"transactions make this call without their context" + passTheContext + ", or raise MaxConns (pool_max_conns with pgx)"
)

// slotKey has an *atomic.Bool, which is true while the context's JoinTx or InTx has a slot of that pool.
type slotKey struct{ slots *txlimit.Slots }

// takeSlot waits until the pool's budget allows another transaction. Otherwise transactions could take all
// connections, and then wait for one more to write with NoTx. leave may be called repeatedly.
func (b *Bus) takeSlot(ctx context.Context) (_ context.Context, leave func(), err error) {
	slots := txlimit.Of(b.opts.Storage)
	if !slots.LimitsRequests() {
		return ctx, func() {}, nil
	}
	nested, unregister := slots.Callers.Enter(callsite.GoroutineID())
	if b.hasSlot(ctx, slots) {
		return ctx, unregister, nil
	}
	b.slots.Store(slots)
	ticket, entered := slots.TryEnter(txlimit.Request)
	if !entered && nested { // waiting for a second slot could deadlock
		callsite.Warn(ctx, &b.advice, nestedRequest)
		return ctx, unregister, nil
	}
	if !entered {
		ticket, entered = slots.Enter(ctx, txlimit.Request)
	}
	if !entered {
		unregister()
		return ctx, nil, fmt.Errorf("wait for a database connection: %w", ctx.Err())
	}
	if ticket.Stalled {
		callsite.Warn(ctx, &b.advice, stalledRequest)
	}
	held := new(atomic.Bool)
	held.Store(true)
	free := sync.OnceFunc(func() {
		held.Store(false)
		slots.Leave(ticket.Class)
	})
	stop := context.AfterFunc(ctx, free) // that ends the transaction even if its function hangs
	return context.WithValue(ctx, slotKey{slots}, held), func() {
		stop()
		free()
		unregister()
	}, nil
}

// hasSlot reports whether ctx belongs to a transaction that has one. Waiting for a second could deadlock.
func (b *Bus) hasSlot(ctx context.Context, slots *txlimit.Slots) bool {
	if held, ok := ctx.Value(slotKey{slots}).(*atomic.Bool); ok && held.Load() {
		return true
	}
	attempt := handlercall.AttemptOf(ctx)
	if attempt == nil || !attempt.HasSlot() {
		return false
	}
	owner := BusFromContext(ctx) // the context of an attempt always has one
	return txlimit.SamePool(b.opts.Storage, owner.opts.Storage)
}
