package storagetest

import (
	"context"

	"github.com/capbus/gocap/storage"
)

func supersedeMutants() []mutant {
	purgeWith := func(change func(*storage.Purge)) func(*broken) {
		return func(b *broken) {
			b.Purge = func(ctx context.Context, p storage.Purge) (int, error) {
				change(&p)
				return b.mem.Purge(ctx, p)
			}
		}
	}
	return []mutant{
		{"supersede any terminal row", "supersede/only-failed", func(b *broken) {
			b.Supersede = func(ctx context.Context, m member, failed storage.ID, rec *record) (bool, error) {
				_, _ = b.mem.Change(ctx, storage.Delete, storage.Filter{Box: storage.Inbox, IDs: []storage.ID{failed}})
				fresh, err := m.Accept(ctx, rec)
				return len(fresh) > 0, err
			}
		}},
		{"find rows in any state", "supersede/find", func(b *broken) { b.FindFailed = b.mem.FindReceived }},
		{"purge without grace", "purge/grace", purgeWith(func(p *storage.Purge) { p.Grace = 0 })},
		{"purge of needed ids", "purge/needed", purgeWith(func(p *storage.Purge) { p.Needed = nil })},
		{"purge of every group", "purge/except", purgeWith(func(p *storage.Purge) { p.Except = nil })},
	}
}
