package storagetest

import (
	"context"
	"slices"
	"sync"

	"github.com/capbus/gocap/internal/testkit/faultstore"
	"github.com/capbus/gocap/storage"
	"github.com/capbus/gocap/storage/memstore"
)

type (
	records = []*storage.Record
	record  = storage.Record
	member  = faultstore.Member
	query   = storage.Query
)

// broken is a memstore whose hooks replace some methods by wrong ones.
type broken struct {
	faultstore.Hooks

	mem *memstore.Store

	mu      sync.Mutex
	members []member
	holders map[string]int64 // of the locks of mutants that have their own
}

func newBroken() *broken { return &broken{mem: memstore.New(memstore.Config{})} }

// wrap returns the storage with the hooks that are set.
func (b *broken) wrap() storage.Storage {
	hooks, join := b.Hooks, b.Join
	if join == nil {
		join = b.mem.Join
	}
	hooks.Join = func(ctx context.Context, in storage.Instance) (storage.Member, error) {
		m, err := join(ctx, in)
		if err == nil {
			b.mu.Lock()
			defer b.mu.Unlock()
			b.members = append(b.members, member{Member: m, Instance: in})
		}
		return m, err
	}
	return faultstore.Wrap(b.mem, hooks)
}

// rows returns the content of a table.
func (b *broken) rows(box storage.Box) records { return b.mem.Records(box) }

// joined returns the members of the store, the given one last.
func (b *broken) joined(last member) []member {
	b.mu.Lock()
	defer b.mu.Unlock()
	all := slices.DeleteFunc(slices.Clone(b.members), func(m member) bool { return m == last })
	return append(all, last)
}
