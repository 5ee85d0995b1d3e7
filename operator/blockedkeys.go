package operator

import (
	"context"
	"fmt"
	"slices"

	"github.com/capbus/gocap/storage"
)

// MaxBlockedKeys is how many keys BlockedKeys returns that wait for a running handler, and how many others.
const MaxBlockedKeys = 10

// BlockedKey is an ordering key whose messages wait behind one that is retrying, postponed or held, or whose
// handler has been running for over ten seconds.
type BlockedKey struct {
	// Blocker is the first message of the key, without content.
	Blocker *Message `json:"blocker"`
	// Waiting counts the messages behind it, also in the siblings of its subscription.
	Waiting Amount `json:"waiting"`
	// InSiblings means that some of those are in the siblings.
	InSiblings bool `json:"in_siblings,omitempty"`
	// Reason is WaitRetry, WaitHeld, WaitBrokerBusy, WaitRunning, or WaitDelay for a planned wait such as a snooze.
	Reason WaitKind `json:"reason"`
}

// BlockedKeys lists the keys that have been blocked longest.
type BlockedKeys struct {
	Keys []BlockedKey `json:"keys"` // the oldest Blocker first
	// Total is the number of all blocked keys that were found, including those that Keys leaves out.
	Total int `json:"total"`
	// Partial means that only a part of a large backlog was examined, so older ones may be missing.
	Partial bool `json:"partial,omitempty"`
}

// BlockedKeys returns the blocked keys of both boxes. Like Census, it examines up to
// storage.MaxCount unfinished messages of each, which can take seconds.
func (o *Operator) BlockedKeys(ctx context.Context) (all BlockedKeys, _ error) {
	all.Keys = []BlockedKey{}
	for _, box := range []Box{Received, Published} {
		if err := o.addBlockedKeys(ctx, box, &all); err != nil {
			return BlockedKeys{}, fmt.Errorf("operator: blocked keys: %w", err)
		}
	}
	if err := o.addBlockedSiblings(ctx, &all); err != nil {
		return BlockedKeys{}, fmt.Errorf("operator: blocked keys: %w", err)
	}
	if err := o.addHangingKeys(ctx, &all); err != nil {
		return BlockedKeys{}, fmt.Errorf("operator: blocked keys: %w", err)
	}
	all.keepOldest()
	return all, nil
}

// Add merges the blocked keys of another service into b.
func (b *BlockedKeys) Add(other BlockedKeys) {
	b.Keys = append(b.Keys, other.Keys...)
	b.Total += other.Total
	b.Partial = b.Partial || other.Partial
	b.keepOldest()
}

func (b *BlockedKeys) keepOldest() {
	slices.SortStableFunc(b.Keys, func(x, y BlockedKey) int { return x.Blocker.AddedAt.Compare(y.Blocker.AddedAt) })
	kept := map[bool]int{} // by whether the blocker is running
	b.Keys = slices.DeleteFunc(b.Keys, func(k BlockedKey) bool {
		running := k.Reason == WaitRunning
		kept[running]++
		return kept[running] > MaxBlockedKeys
	})
}

func (o *Operator) addBlockedKeys(ctx context.Context, box Box, all *BlockedKeys) error {
	found, err := o.store.BlockedKeys(ctx, box, "", storage.MaxCount, MaxBlockedKeys)
	all.Partial = all.Partial || found.Partial
	all.Total += found.Total
	if err != nil || len(found.Keys) == 0 {
		return err
	}
	heads := Filter{Box: box}
	waiting := map[storage.ID]int{}
	for _, k := range found.Keys {
		heads.IDs = append(heads.IDs, k.Head)
		waiting[k.Head] = k.Waiting
	}
	l, err := o.store.List(ctx, heads, storage.Page{Limit: MaxBlockedKeys, Oldest: true})
	for _, row := range l.Rows {
		if !row.Final {
			all.Keys = append(all.Keys, BlockedKey{Blocker: o.messageOf(box, row), Waiting: Amount{waiting[row.ID], found.Partial}, Reason: waitKindOf(box, row)})
		}
	}
	return err
}

// waitKindOf returns why an unfinished row is not due, or was not.
func waitKindOf(box Box, row *storage.Row) WaitKind {
	switch {
	case row.Held():
		return WaitHeld
	case row.State() == Retrying:
		return WaitRetry
	case box == Published && row.State() == Scheduled: // only transport.ErrBusy postpones such a row
		return WaitBrokerBusy
	}
	return WaitDelay
}
