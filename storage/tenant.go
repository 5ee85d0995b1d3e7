package storage

import "context"

// TenantPoller is optional on an inbox Member that is also a Sharer. It finds waiting rows by
// tenant, so that tenants take turns. Without it, rows start in order of due time.
//
// The Accept and Split methods of a TenantPoller store Record.Tenant.
type TenantPoller interface {
	// PollTenants returns one page of the tenants of a subscription, with rows that the member
	// could start. It changes nothing. The cost of a call does not grow with a tenant's backlog.
	// To that end, it may miss rows behind thousands that other members own, and may need several
	// calls to pass many blocked keys.
	//
	// It returns an error that wraps errors.ErrUnsupported, and names the remedy, while the
	// schema lacks what it needs.
	PollTenants(ctx context.Context, q TenantQuery) (TenantPage, error)
}

// TenantQuery selects the rows for TenantPoller.PollTenants.
type TenantQuery struct {
	Group, Subscriber string
	// The page starts after the tenant After ("" for the first page), in byte order, and has rows
	// of at most Tenants tenants; Tenants is at least 1.
	After   string
	Tenants int
	// Depth is the most rows of one tenant; it is at least 1.
	Depth int
	// Keyed also selects rows with an ordering key, if they are the head of their key.
	Keyed bool
	// Skip lists rows to leave out, because the member has them in flight.
	Skip []ID
}

// TenantPage is the result of TenantPoller.PollTenants.
type TenantPage struct {
	// Rows are unfinished and due, and are the member's own or have no live owner. They are sorted
	// by tenant. A tenant's rows without a key are its earliest, in order of due time.
	Rows []TenantRow
	// Next is the After of the next page, or "" after the last tenant. A page may be short or empty
	// although more follow.
	Next string
}

// TenantRow is a waiting row. Load it by id, like a Head.
type TenantRow struct {
	Tenant, Key string
	ID          ID
	Owner       int64 // 0 if unowned
	Bytes       int   // of headers and body
}

// TenantMigrator is optional on a Storage whose TenantPoller needs more than Migrate creates. A bus
// calls it only if it has a tenant header, and does not wait for it to finish.
type TenantMigrator interface {
	// MigrateTenants returns once PollTenants works. It runs after Migrate, beside running instances
	// and other calls of itself, and completes the work of a call that was interrupted.
	MigrateTenants(ctx context.Context) error
}

// TenantSearcher is optional on an Operator.
type TenantSearcher interface {
	// CanSearchTenants reports whether every method that takes a Filter applies Filter.Tenant.
	// Without it, such a filter is refused instead of matching too much.
	CanSearchTenants() bool
}
