package groupdef

import (
	"bytes"
	"context"
	"encoding/json"
	"fmt"
	"math/rand/v2"
	"slices"
	"time"

	"github.com/capbus/gocap/internal/message/ids"
	"github.com/capbus/gocap/internal/metadata"
	"github.com/capbus/gocap/internal/util/backoff"
	"github.com/capbus/gocap/storage"
)

// Kind is that of the entries. It is part of the stored format.
const Kind = "group"

// conflictWait separates the writers of one definition.
const conflictWait = 20 * time.Millisecond

func entryName(version, group string) string { return storage.ID(ids.Derived(version, group)).String() }

func decode(e storage.Entry) (*Group, error) {
	g := new(Group)
	if err := json.Unmarshal(e.Value, g); err != nil {
		return nil, fmt.Errorf("metadata entry %s %q is damaged: %w", Kind, e.Name, err)
	}
	return g, nil
}

// All returns the definitions of all versions.
func All(ctx context.Context, store storage.Storage) ([]*Group, error) {
	return metadata.Open[*Group](store, Kind).All(ctx)
}

// Update applies a change to the stored definition of a group, or to an empty one with the revision 0, and returns
// the result. It repeats the change if another write has come first. So what the change itself reads, such as
// the running instances, is never older than the definition. An error of the change leaves the definition as it is.
func Update(ctx context.Context, store storage.Metadata, version, group string, change func(*Group) error) (*Group, error) {
	name := entryName(version, group)
	for {
		g := &Group{Version: version, Name: group}
		var old []byte
		found, err := store.FindEntries(ctx, Kind, []string{name})
		if err == nil && len(found) > 0 {
			old = found[0].Value
			g, err = decode(found[0])
		}
		if err == nil {
			err = change(g)
		}
		if err != nil {
			return nil, err
		}
		value, err := json.Marshal(g)
		if err != nil || bytes.Equal(value, old) {
			return g, err
		}
		swapped, err := store.SwapEntry(ctx, storage.Entry{Kind: Kind, Name: name, Value: value}, old)
		if err != nil || swapped {
			return g, err
		}
		backoff.Sleep(ctx, rand.N(conflictWait)) //nolint:gosec // jitter
	}
}

// Clone returns a copy that may be changed.
func (g *Group) Clone() *Group {
	clone := *g
	clone.Former = slices.Clone(g.Former)
	clone.Unneeded = slices.Clone(g.Unneeded)
	clone.Subscriptions = slices.Clone(g.Subscriptions)
	for i, s := range g.Subscriptions {
		clone.Subscriptions[i].Handlers = slices.Clone(s.Handlers)
		clone.Subscriptions[i].Arriving = slices.Clone(s.Arriving)
		clone.Subscriptions[i].Gathering = slices.Clone(s.Gathering)
	}
	return &clone
}
