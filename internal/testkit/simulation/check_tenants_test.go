package simulation

import (
	"context"

	"github.com/capbus/gocap/cap"
)

// checkContext verifies that a handler's context has nothing of another message.
func (w *world) checkContext(ctx context.Context, e *entry, info cap.Info) {
	if w.deliveryOf(info) != e.delivery || info.Message.Headers[tenantHeader] != e.msg.tenant {
		w.violateFor(e.delivery, tenantLeak, "its handler got the Info of message %s", info.Message.ID)
	}
	if tenant, ok := ctx.Value(tenantKey{}).(string); ok && tenant != e.msg.tenant {
		w.violateFor(e.delivery, tenantLeak, "it belongs to %q, but its context to %q", e.msg.tenant, tenant)
	}
	if got := cap.TenantFromContext(ctx); w.tenantHeader && got != e.msg.tenant || !w.tenantHeader && got != "" {
		w.violateFor(e.delivery, tenantLeak, "it belongs to %q, but TenantFromContext returns %q", e.msg.tenant, got)
	}
	if first := e.call.entries[0].msg; w.tenantHeader && first.tenant != e.msg.tenant {
		w.violateFor(e.delivery, tenantLeak, "it shares a batch with message %v of another tenant", first)
	}
}

// checkTenantsOfTx verifies the tenant of each write, and the tenant at the commit, which a
// deferred trigger would see.
func (w *world) checkTenantsOfTx(tx *transaction) {
	for _, write := range tx.writes {
		d := write.delivery
		if w.has(d.sub, tenantInTx, safeTenantInTx) && (write.tenant != d.msg.tenant || tx.tenant != d.msg.tenant) {
			w.violateFor(d, tenantLeak, "it belongs to %q, but was written as %q and committed as %q at %v", d.msg.tenant, write.tenant, tx.tenant, w.now())
		}
		if first := tx.writes[0].delivery.msg; w.tenantHeader && first.tenant != d.msg.tenant {
			w.violateFor(d, tenantLeak, "it shares a transaction with message %v of another tenant", first)
		}
	}
}

// checkResult verifies that a reply, or a handler's message, has no header of another message.
func (w *world) checkResult(d *delivery, m *cap.Message) {
	if m.Headers[tenantHeader] != d.msg.tenant || d.sub.kind == replyHandler && m.Headers["cap-corr-id"] != d.msg.id() {
		w.violateFor(d, tenantLeak, "its result has the headers %v", m.Headers)
	}
}
