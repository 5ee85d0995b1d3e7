package admission

import "github.com/capbus/gocap/storage"

// TenantTurn is the state from which a poll by tenant chooses its rows.
type TenantTurn struct {
	Capacity  int            // see Snapshot.TurnCapacity
	BatchSize int            // at least 1
	Fetched   map[string]int // Snapshot.Turns, by tenant
	Waiting   map[string]int // all rows that wait for a worker, by tenant
	// OutOfBytes leaves the remaining memory to the tenants that may start.
	OutOfBytes bool
	// MayStart is false for a tenant that is at its limit of workers, or waits for a probe.
	MayStart func(tenant string) bool
}

// free returns the unused capacity for any tenant, and for those that may start. The rows of a
// tenant that may not start never keep the others out.
func (t TenantTurn) free() (forAny, forStartable int) {
	forAny = t.Capacity
	forStartable = t.Capacity
	for tenant, rows := range t.Fetched {
		forAny -= rows
		if t.MayStart(tenant) {
			forStartable -= rows
		}
	}
	return forAny, forStartable
}

// Worthwhile reports whether enough capacity is free for a poll.
func (t TenantTurn) Worthwhile() bool {
	_, free := t.free()
	return WorthPolling(free, t.Capacity)
}

// WorthPolling reports whether the free part of a capacity justifies a poll by tenant.
func WorthPolling(free, capacity int) bool { return free > 0 && free >= capacity/4 }

// Depth returns how many rows of a tenant should wait in memory, if at least that many tenants have rows.
// It leaves a share for one more tenant, and is a multiple of the batch size. The share is rounded up,
// because the workers for which a tenant has no row go to the one that fills the ordinary polls.
func (t TenantTurn) Depth(tenants int) int {
	shares := max(tenants, len(t.Waiting)) + 1
	return max(1, (t.Capacity+shares-1)/shares/t.BatchSize) * t.BatchSize
}

// Choose selects rows of a page that began after the given tenant. It also returns the tenant after
// which the next page begins, and the number of tenants on this one.
func (t TenantTurn) Choose(page storage.TenantPage, after string, maxBytes int) (rows []storage.TenantRow, next string, tenants int) {
	groups := byTenant(page.Rows)
	depth := t.Depth(len(groups))
	forAny, forStartable := t.free()
	for _, group := range groups {
		if forStartable <= 0 || maxBytes < 0 {
			return rows, after, len(groups)
		}
		after = group[0].Tenant
		startable := t.MayStart(after)
		if !startable && (forAny <= 0 || t.OutOfBytes) {
			continue
		}
		for _, r := range group[:max(0, min(len(group), depth-t.Waiting[after]))] {
			if maxBytes >= 0 {
				rows = append(rows, r)
				maxBytes -= r.Bytes
				forAny--
				forStartable--
			}
		}
	}
	return rows, page.Next, len(groups)
}

func byTenant(rows []storage.TenantRow) (groups [][]storage.TenantRow) {
	first := 0
	for i := range rows {
		if i+1 == len(rows) || rows[i+1].Tenant != rows[i].Tenant {
			groups = append(groups, rows[first:i+1])
			first = i + 1
		}
	}
	return groups
}
