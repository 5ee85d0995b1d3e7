package simulation

import (
	"context"
	"errors"
	"log/slog"
	"slices"

	"github.com/capbus/gocap/cap"
	"github.com/capbus/gocap/idempotency"
	"github.com/capbus/gocap/idempotency/memtracker"
	"github.com/capbus/gocap/subscribe"
)

type middleware string

const (
	tenantInTx      middleware = "tenantInTx"
	safeTenantInTx  middleware = "TxSafe(tenantInTx)"
	tenantInContext middleware = "tenantInContext"
	opensTx         middleware = "opensTx"
	opensTxLate     middleware = "opensTxLate" // after the handler
	audit           middleware = "TxSafe(audit)"
	onError         middleware = "OnError"
	logging         middleware = "Logging"
	skipping        middleware = "skipping"
	memoryTracker   middleware = "memtracker"
	joiningTracker  middleware = "txTracker"
	undoingTracker  middleware = "undoing txTracker"
)

// drawMiddleware draws the middleware of s, or that of the bus if s is nil.
func (sc *scenario) drawMiddleware(d dice, s *subscription) (drawn []middleware) {
	hasInbox := s == nil || !s.brokerRetry
	tracks := s != nil && !s.inSaga()
	inMemory := tracks && !s.usesTx && s.kind != replyHandler && d.percent(50)
	for _, row := range []struct {
		middleware middleware
		percent    int
		legal      bool
	}{
		{tenantInTx, 20, hasInbox},
		{safeTenantInTx, 35, hasInbox && sc.tenantHeader},
		{tenantInContext, 25, true},
		{opensTx, 8, hasInbox},
		{opensTxLate, 6, hasInbox},
		{audit, 15, hasInbox},
		{onError, 35, true},
		{logging, 20, true},
		{skipping, 20, true},
		{memoryTracker, 70, inMemory},
		{oneOf(d, joiningTracker, undoingTracker), 35, tracks && hasInbox && !inMemory},
	} {
		if d.percent(row.percent) && row.legal {
			drawn = append(drawn, row.middleware)
		}
	}
	d.Shuffle(len(drawn), func(i, j int) { drawn[i], drawn[j] = drawn[j], drawn[i] })
	// The transaction is refused behind a tracker whose keys are outside it.
	if i := slices.Index(drawn, memoryTracker); i >= 0 && slices.ContainsFunc(drawn[i:], middleware.takesTx) {
		drawn = append(slices.Delete(drawn, i, i+1), memoryTracker)
	}
	return drawn
}

// has reports whether any of the given middleware wraps the handler of s.
func (sc *scenario) has(s *subscription, anyOf ...middleware) bool {
	return slices.ContainsFunc(anyOf, func(m middleware) bool {
		return slices.Contains(sc.middleware, m) || slices.Contains(s.middleware, m)
	})
}

func (sc *scenario) middlewareTakesTx(s *subscription) bool {
	return slices.ContainsFunc(slices.Concat(sc.middleware, s.middleware), middleware.takesTx)
}

func (m middleware) takesTx() bool {
	return slices.Contains([]middleware{tenantInTx, safeTenantInTx, opensTx, opensTxLate, audit, joiningTracker, undoingTracker}, m)
}

// preventsSharing reports whether the middleware of s can make its messages run one at a time.
func (sc *scenario) preventsSharing(s *subscription) bool {
	return sc.has(s, tenantInTx, opensTx, opensTxLate) || sc.has(s, memoryTracker) && sc.middlewareTakesTx(s) ||
		sc.has(s, joiningTracker, undoingTracker) && sc.has(s, safeTenantInTx, audit)
}

func (p *process) buildMiddleware(names []middleware) (built []subscribe.Middleware) {
	all := map[middleware]subscribe.Middleware{
		tenantInTx:      around(p.enterTenant),
		safeTenantInTx:  txSafe(around(p.enterTenant)),
		tenantInContext: around(addTenantToContext),
		opensTx:         around(openTx),
		opensTxLate:     around(openTxLate),
		audit:           txSafe(around(p.writeAuditRow)),
		onError:         subscribe.OnError(p.classifyError),
		logging:         subscribe.Logging(p.logger(), slog.LevelDebug),
		skipping:        around(p.skipUnwanted),
		memoryTracker:   idempotency.Middleware(memtracker.New(memtracker.Config{}), idempotency.MessageID),
		joiningTracker:  idempotency.Middleware(txTracker{world: p.world}, idempotency.MessageID),
		undoingTracker:  idempotency.Middleware(txTracker{world: p.world, undoes: true}, idempotency.MessageID),
	}
	for _, name := range names {
		built = append(built, all[name])
	}
	return built
}

func around(f func(context.Context, *cap.Message, subscribe.Handler) error) subscribe.Middleware {
	return func(next subscribe.Handler) subscribe.Handler {
		return subscribe.HandlerFunc(func(ctx context.Context, m *cap.Message) error { return f(ctx, m, next) })
	}
}

// enterTenant is the middleware of docs/tenants.md. It leaves a message without a tenant alone.
func (w *world) enterTenant(ctx context.Context, m *cap.Message, next subscribe.Handler) error {
	if tenant := m.Headers[tenantHeader]; tenant != "" {
		if err := w.inInboxTx(ctx, func(tx *transaction) { tx.tenant = tenant }); err != nil {
			return err
		}
	}
	return next.Handle(ctx, m)
}

type tenantKey struct{}

func addTenantToContext(ctx context.Context, m *cap.Message, next subscribe.Handler) error {
	if tenant := m.Headers[tenantHeader]; tenant != "" {
		ctx = context.WithValue(ctx, tenantKey{}, tenant)
	}
	return next.Handle(ctx, m)
}

func openTx(ctx context.Context, m *cap.Message, next subscribe.Handler) error {
	if _, err := cap.TxFromContext(ctx); err != nil {
		return err
	}
	return next.Handle(ctx, m)
}

func openTxLate(ctx context.Context, m *cap.Message, next subscribe.Handler) error {
	if err := next.Handle(ctx, m); err != nil {
		return err
	}
	_, err := cap.TxFromContext(ctx)
	return err
}

func (w *world) writeAuditRow(ctx context.Context, m *cap.Message, next subscribe.Handler) error {
	info, _ := cap.InfoFromContext(ctx)
	err := w.inInboxTx(ctx, func(tx *transaction) {
		if d := w.deliveryOf(info); d != nil && d.hasOwnRow() && !slices.Contains(tx.audited, d) {
			tx.audited = append(tx.audited, d)
		}
	})
	if err != nil {
		return err
	}
	return next.Handle(ctx, m)
}

func (w *world) skipUnwanted(ctx context.Context, m *cap.Message, next subscribe.Handler) error {
	if msg := w.messageOf(m); msg != nil && msg.behavior == unwanted {
		return nil
	}
	return next.Handle(ctx, m)
}

// classifyError is the function of OnError.
func (w *world) classifyError(ctx context.Context, err error) error {
	failure, ok := errors.AsType[*handlerError](err)
	if !ok {
		return err
	}
	info, _ := cap.InfoFromContext(ctx)
	if own := w.deliveryOf(info); own.msg != failure.msg {
		w.violateFor(own, foreignError, "OnError got the error of message %v", failure.msg)
	}
	switch failure.msg.behavior {
	case invalid:
		return subscribe.Reject(err)
	case ignorable:
		return nil
	default:
		return err
	}
}
