package admission

import (
	"testing"

	"github.com/capbus/gocap/storage"
)

func TestChoose(t *testing.T) {
	t.Parallel()
	var page storage.TenantPage
	for _, tenant := range "aaaabbbbcccc" {
		page.Rows = append(page.Rows, storage.TenantRow{Tenant: string(tenant), Bytes: 1})
	}
	for name, c := range map[string]struct {
		turn       TenantTurn
		blocked    string
		maxBytes   int
		rows, next string
	}{
		"equal shares":              {TenantTurn{Capacity: 8, BatchSize: 1}, "", 99, "aabbcc", ""},
		"one has its share":         {TenantTurn{Capacity: 8, BatchSize: 1, Waiting: map[string]int{"b": 5}}, "", 99, "aacc", ""},
		"the round continues later": {TenantTurn{Capacity: 2, BatchSize: 1}, "", 99, "ab", "b"},
		"whole batches":             {TenantTurn{Capacity: 3, BatchSize: 3}, "", 99, "aaa", "a"},
		"a blocked tenant":          {TenantTurn{Capacity: 2, BatchSize: 1, Fetched: map[string]int{"a": 2}}, "a", 99, "bc", ""},
		"memory":                    {TenantTurn{Capacity: 8, BatchSize: 1}, "", 2, "aab", "b"},
	} {
		c.turn.MayStart = func(tenant string) bool { return tenant != c.blocked }
		rows, next, _ := c.turn.Choose(page, "", c.maxBytes)
		var got []byte
		for _, r := range rows {
			got = append(got, r.Tenant...)
		}
		if string(got) != c.rows || next != c.next {
			t.Errorf("%s: rows %q and next %q, want %q and %q", name, got, next, c.rows, c.next)
		}
	}
}
