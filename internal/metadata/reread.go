package metadata

import (
	"context"
	"sync/atomic"

	"github.com/capbus/gocap/storage"
)

// Rereader reads a Table again and again, and decodes only the values that have changed since its last read.
// It is safe for concurrent use.
type Rereader[T any] struct {
	Table[T]

	decoded atomic.Pointer[map[string]T] // by their stored text
}

// All returns up to MaxEntries values. The slice is new, but what its values point to is shared between calls, and must not
// be changed.
func (r *Rereader[T]) All(ctx context.Context) ([]T, error) {
	entries, err := r.store.Entries(ctx, storage.EntryQuery{Kind: r.kind, Limit: MaxEntries})
	if err != nil {
		return nil, err
	}
	var known map[string]T
	if last := r.decoded.Load(); last != nil {
		known = *last
	}
	decoded := make(map[string]T, len(entries))
	values := make([]T, len(entries))
	for i, e := range entries {
		value, unchanged := known[string(e.Value)]
		if !unchanged {
			if value, err = r.decode(e); err != nil {
				return nil, err
			}
		}
		decoded[string(e.Value)] = value
		values[i] = value
	}
	r.decoded.Store(&decoded)
	return values, nil
}
