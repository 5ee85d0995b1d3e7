package cap

import (
	"context"
	"fmt"
	"log/slog"
	"strings"

	"github.com/capbus/gocap/internal/message/tenant"
	"github.com/capbus/gocap/internal/message/wire"
	"github.com/capbus/gocap/storage"
)

// ContextWithTenant returns a context whose messages and sagas belong to the named tenant. An empty
// name removes the tenant. Publish writes it to Options.TenantHeader, unless WithHeader sets that header.
// Publish fails if the bus has no TenantHeader, or if the name is not valid in a header.
func ContextWithTenant(ctx context.Context, name string) context.Context {
	return tenant.With(ctx, strings.Clone(name)) // a web framework may reuse the caller's memory
}

// TenantFromContext returns the tenant of ContextWithTenant, or "" if there is none. In a handler,
// middleware or failure callback of a bus with Options.TenantHeader, it returns the tenant of the
// message, exactly as its sender wrote it.
func TenantFromContext(ctx context.Context) string { return tenant.From(ctx) }

// addTenant gives the tenant of ctx to the messages that lack the header.
func (b *Bus) addTenant(ctx context.Context, msgs []Message) error {
	name, header := tenant.From(ctx), b.opts.TenantHeader
	if name == "" {
		return nil
	}
	if header == "" {
		return tenant.ErrNoHeader
	}
	invalid := checkSentHeader(header, name, b.hasBinaryHeaders())
	for i := range msgs {
		if _, given := msgs[i].Headers[header]; given {
			continue
		}
		if invalid != nil {
			return fmt.Errorf("tenant of the context: %w", invalid)
		}
		msgs[i].Headers[header] = name
	}
	return nil
}

// tenantAttr names the tenant of a stored message in a log.
func (b *Bus) tenantAttr(encoded []byte) slog.Attr {
	if b.opts.TenantHeader == "" {
		return tenant.Attr("")
	}
	headers, _ := wire.DecodeHeaders(encoded) // damaged headers name no tenant
	return tenant.Attr(headers[b.opts.TenantHeader])
}

// tenantHeaderOf returns storage.Record.TenantHeader for a message with an id of the application.
func (b *Bus) tenantHeaderOf(m *Message) string {
	if tenant.Header(b.opts.TenantHeader).In(m.Headers) == "" {
		return ""
	}
	return b.opts.TenantHeader
}

// checkTenantsOfIDs refuses a call that has one id for two tenants, which a storage would take for a duplicate.
func checkTenantsOfIDs(recs []*storage.Record, drafts []Message) error {
	owners := map[storage.ID]string{}
	for i, rec := range recs {
		if rec.TenantHeader == "" {
			continue
		}
		own := drafts[i].Headers[rec.TenantHeader]
		if other, taken := owners[rec.ID]; taken && other != own {
			return fmt.Errorf("message %d: %w", i, storage.ErrOtherTenant)
		}
		owners[rec.ID] = own
	}
	return nil
}
