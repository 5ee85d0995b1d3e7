package tenantpoll

import (
	"context"
	"slices"

	"github.com/capbus/gocap/storage"
)

const (
	// A poll reads a tenant's keys in at most keyRounds rounds. Later rounds share spareKeys among the
	// tenants that still lack rows.
	keyRounds, spareKeys = 3, 128
	// maxCursors bounds the memory for tenants that have gone.
	maxCursors = 1 << 15
)

// KeyRange is a part of a tenant's ordering keys.
type KeyRange struct {
	Tenant, After string

	Keys []string // distinct and in order
	More bool     // further keys may follow; Keys is not empty
}

type tenantQueue struct{ group, subscriber, tenant string }

// addHeads fills up each tenant's rows with heads. It continues after the key at which the previous poll
// stopped, so that its cost is bounded and blocked keys hide no others.
func (p *Poller) addHeads(ctx context.Context, m storage.Member, ix Index, s Selection, tenants []string, rows []storage.TenantRow) ([]storage.TenantRow, error) {
	counts, wraps := map[string]int{}, map[string]bool{}
	for _, r := range rows {
		counts[r.Tenant]++
	}
	all := p.resume(s, tenants)
	for _, r := range all {
		wraps[r.Tenant] = r.After != ""
	}
	open := slices.DeleteFunc(slices.Clone(all), func(r *KeyRange) bool { return counts[r.Tenant] == s.Depth })
	for round := 0; round < keyRounds && len(open) > 0; round++ {
		if err := ix.Keys(ctx, open, s.Depth+1+round*spareKeys/len(open)); err != nil {
			return nil, err
		}
		heads, err := wantedHeads(ctx, m, ix, s, open)
		if err != nil {
			return nil, err
		}
		open = slices.DeleteFunc(open, func(r *KeyRange) (done bool) {
			for _, key := range r.Keys {
				if counts[r.Tenant] == s.Depth {
					return true
				}
				r.After = key
				if heads[key].Tenant == r.Tenant { // tenants can share a key
					rows = append(rows, heads[key])
					s.skipped[heads[key].ID] = true
					counts[r.Tenant]++
				}
			}
			if !r.More {
				done = !wraps[r.Tenant]
				r.After = ""
				wraps[r.Tenant] = false
			}
			r.Keys = nil
			r.More = false
			return done || counts[r.Tenant] == s.Depth
		})
	}
	p.remember(s, all)
	return rows, nil
}

// wantedHeads returns the heads that could start, by key.
func wantedHeads(ctx context.Context, m storage.Member, ix Index, s Selection, ranges []*KeyRange) (map[string]storage.TenantRow, error) {
	q, byKey := storage.HeadQuery{Group: s.Group, Subscriber: s.Subscriber}, map[string]storage.TenantRow{}
	for _, r := range ranges {
		q.Keys = append(q.Keys, r.Keys...)
	}
	if len(q.Keys) == 0 {
		return byKey, nil
	}
	heads, err := m.Heads(ctx, q)
	var ids []storage.ID
	for _, h := range heads {
		if h.DueIn <= 0 && s.wants(h.ID, h.Owner) {
			ids = append(ids, h.ID)
		}
	}
	if err != nil || len(ids) == 0 {
		return byKey, err
	}
	rows, err := ix.Rows(ctx, ids)
	for _, r := range rows {
		byKey[r.Key] = r
	}
	return byKey, err
}

func (p *Poller) resume(s Selection, tenants []string) []*KeyRange {
	p.mu.Lock()
	defer p.mu.Unlock()
	ranges := make([]*KeyRange, len(tenants))
	for i, t := range tenants {
		ranges[i] = &KeyRange{Tenant: t, After: p.cursors[tenantQueue{s.Group, s.Subscriber, t}]}
	}
	return ranges
}

func (p *Poller) remember(s Selection, ranges []*KeyRange) {
	p.mu.Lock()
	defer p.mu.Unlock()
	if p.cursors == nil || len(p.cursors) > maxCursors {
		p.cursors = map[tenantQueue]string{}
	}
	for _, r := range ranges {
		queue := tenantQueue{s.Group, s.Subscriber, r.Tenant}
		if r.After == "" {
			delete(p.cursors, queue)
		} else {
			p.cursors[queue] = r.After
		}
	}
}
