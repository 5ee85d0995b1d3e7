package tenantpoll

import (
	"slices"

	"github.com/capbus/gocap/storage"
)

// MaxPassed is about how many unwanted rows a poll passes. Another member can own a whole backlog of retries.
const MaxPassed = 4096

// Selection wants up to Depth rows of a tenant that are neither in Skip nor owned by one of Others.
type Selection struct {
	storage.TenantQuery

	Others  []int64
	skipped map[storage.ID]bool
}

func newSelection(q storage.TenantQuery, others []int64) Selection {
	s := Selection{TenantQuery: q, Others: others, skipped: make(map[storage.ID]bool, len(q.Skip))}
	for _, id := range q.Skip {
		s.skipped[id] = true
	}
	return s
}

func (s Selection) wants(id storage.ID, owner int64) bool {
	return !s.skipped[id] && !slices.Contains(s.Others, owner)
}

// Filter implements Index.Unkeyed for a database that would need a copy of Skip for each tenant.
// first returns up to limit earliest rows of each tenant. It is called again, with a higher limit, for
// the tenants that had too few wanted rows among those.
func (s Selection) Filter(tenants []string, first func(tenants []string, limit int) ([]storage.TenantRow, error)) (found []storage.TenantRow, _ error) {
	for limit := s.Depth + min(len(s.Skip)/len(tenants), 4*s.Depth); len(tenants) > 0; {
		rows, err := first(tenants, limit)
		if err != nil {
			return nil, err
		}
		read, wanted := map[string]int{}, map[string][]storage.TenantRow{}
		for _, r := range rows {
			read[r.Tenant]++
			if len(wanted[r.Tenant]) < s.Depth && s.wants(r.ID, r.Owner) {
				wanted[r.Tenant] = append(wanted[r.Tenant], r)
			}
		}
		tenants = slices.DeleteFunc(slices.Clone(tenants), func(t string) bool { return read[t] < limit || len(wanted[t]) == s.Depth })
		next := min(4*limit+16, s.Depth+(len(s.Skip)+MaxPassed)/max(len(tenants), 1))
		if next <= limit {
			tenants = nil
		}
		for tenant, rows := range wanted {
			if !slices.Contains(tenants, tenant) {
				found = append(found, rows...)
			}
		}
		limit = next
	}
	return found, nil
}
