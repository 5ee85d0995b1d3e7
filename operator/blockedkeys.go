package operator

import (
	"cmp"
	"context"
	"fmt"
	"maps"
	"slices"

	"github.com/capbus/gocap/internal/message/wire"
	"github.com/capbus/gocap/storage"
)

// MaxBlockedKeys is how many keys BlockedKeys returns that wait for a running handler, and how many others.
const MaxBlockedKeys = 10

// BlockedKey is an ordering key whose messages wait behind one that is retrying, postponed or held, whose
// handler has been running for over ten seconds, or that is in a sibling with a pause or an open breaker.
type BlockedKey struct {
	// Blocker is the first such message of the key, without content.
	Blocker *Message `json:"blocker"`
	// AlsoBlockedIn lists the other subscriptions in which the key has such a message.
	AlsoBlockedIn []SubscriptionID `json:"also_blocked_in,omitempty"`
	// Waiting counts the messages behind these, also in their siblings.
	Waiting Amount `json:"waiting"`
	// InSiblings means that some of those are in the siblings.
	InSiblings bool `json:"in_siblings,omitempty"`
	// Reason is that of Blocker: WaitRetry, WaitHeld, WaitBrokerBusy, WaitRunning, WaitSubscriptionPaused, WaitBreaker,
	// or WaitDelay for a planned wait such as a snooze.
	Reason WaitKind `json:"reason"`
	// Pause is set for WaitSubscriptionPaused.
	Pause *Pause `json:"pause,omitempty"`
}

// BlockedKeys lists the keys that have been blocked longest.
type BlockedKeys struct {
	Keys []BlockedKey `json:"keys"` // the oldest Blocker first
	// Total is the number of all blocked keys that were found, including those that Keys leaves out. A key counts once
	// in each box, however many subscriptions it is blocked in.
	Total int `json:"total"`
	// Partial means that only a part of a large backlog was examined, so older ones may be missing.
	Partial bool `json:"partial,omitempty"`
}

// BlockedKeys returns the blocked keys of both boxes. Like Census, it examines up to
// storage.MaxCount unfinished messages of each, which can take seconds. It stops at MostCounted blocking messages.
func (o *Operator) BlockedKeys(ctx context.Context) (BlockedKeys, error) {
	all := BlockedKeys{Keys: []BlockedKey{}}
	for _, box := range []Box{Received, Published} {
		s := &blockedSearch{Operator: o, box: box, waits: newWaits(nil), keys: map[string]*blockedKey{}}
		if err := s.run(ctx); err != nil {
			return BlockedKeys{}, fmt.Errorf("operator: blocked keys: %w", err)
		}
		all.Add(s.result())
	}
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

// blockedSearch finds the blocked keys of one box.
type blockedSearch struct {
	*Operator

	box     Box
	waits   *waits
	hanging map[storage.ID]bool    // see hangingRows
	keys    map[string]*blockedKey // by stored key
	partial bool
}

// blockedKey has what was found of one key. Several steps of the search can find the same rows.
type blockedKey struct {
	blockers   []*storage.Row
	waiting    map[keyQueue]int
	inSiblings bool
}

func (k *blockedKey) addBlocker(row *storage.Row) {
	if !slices.ContainsFunc(k.blockers, func(known *storage.Row) bool { return known.ID == row.ID }) {
		k.blockers = append(k.blockers, row)
	}
}

func (k *blockedKey) merge(other *blockedKey) {
	for _, row := range other.blockers {
		k.addBlocker(row)
	}
	for queue, count := range other.waiting {
		k.waiting[queue] = max(k.waiting[queue], count)
	}
	k.inSiblings = k.inSiblings || other.inSiblings
}

func (s *blockedSearch) key(stored string) *blockedKey {
	if s.keys[stored] == nil {
		s.keys[stored] = &blockedKey{waiting: map[keyQueue]int{}}
	}
	return s.keys[stored]
}

func (s *blockedSearch) run(ctx context.Context) (err error) {
	if err := s.addOwnQueues(ctx); err != nil || s.box == Published {
		return err
	}
	if s.waits, err = s.readWaits(ctx); err != nil {
		return err
	}
	if err := s.addHanging(ctx); err != nil {
		return err
	}
	return s.addSiblings(ctx)
}

// addOwnQueues adds the rows that wait behind one of their own subscription. The storage finds those in its index.
func (s *blockedSearch) addOwnQueues(ctx context.Context) error {
	found, err := s.store.BlockedKeys(ctx, s.box, "", storage.MaxCount, MostCounted)
	if err != nil {
		return err
	}
	s.partial = found.Partial || found.Total > len(found.Keys)
	for part := range slices.Chunk(found.Keys, storage.MaxPage) {
		heads := Filter{Box: s.box}
		waiting := map[storage.ID]int{}
		for _, k := range part {
			heads.IDs = append(heads.IDs, k.Head)
			waiting[k.Head] = k.Waiting
		}
		l, err := s.store.List(ctx, heads, storage.Page{Limit: storage.MaxPage, Oldest: true})
		if err != nil {
			return err
		}
		for _, head := range l.Rows {
			if !head.Final {
				s.key(head.Key).addBlocker(head)
				s.key(head.Key).waiting[keyQueueOf(head)] = waiting[head.ID]
			}
		}
	}
	return nil
}

// mergeScopes joins a key without a scope, as subscribe.Ordered stores it, with the same key in the default order.
// The equal keys of two publishers stay apart.
func (s *blockedSearch) mergeScopes() {
	for _, key := range slices.Sorted(maps.Keys(s.keys)) {
		if plain := wire.UnscopedKey(key); plain != key && s.keys[plain] != nil {
			s.keys[key].merge(s.keys[plain])
			delete(s.keys, plain)
		}
	}
}

func (s *blockedSearch) result() BlockedKeys {
	s.mergeScopes()
	keys := slices.Collect(maps.Values(s.keys))
	for _, k := range keys {
		slices.SortFunc(k.blockers, bySeq)
	}
	slices.SortFunc(keys, func(a, b *blockedKey) int { return bySeq(a.blockers[0], b.blockers[0]) })
	all := BlockedKeys{Total: len(keys), Partial: s.partial}
	for _, k := range keys {
		all.Keys = append(all.Keys, s.describe(k))
	}
	return all
}

func (s *blockedSearch) describe(k *blockedKey) BlockedKey {
	first := k.blockers[0]
	reason, _ := s.reasonOf(first) // there is none if its time has come since the storage has found it
	out := BlockedKey{
		Blocker: s.messageOf(s.box, first), Waiting: Amount{More: s.partial}, InSiblings: k.inSiblings,
		Reason: cmp.Or(reason.Kind, WaitDelay), Pause: reason.Pause,
	}
	out.Blocker.Running = out.Reason == WaitRunning
	for _, count := range k.waiting {
		out.Waiting.Count += count
	}
	for _, other := range k.blockers[1:] {
		if id := subscriptionOf(other); id != subscriptionOf(first) && !slices.Contains(out.AlsoBlockedIn, id) {
			out.AlsoBlockedIn = append(out.AlsoBlockedIn, id)
		}
	}
	return out
}

// reasonOf returns why the head of a key does not finish soon. A pause or breaker outlasts the wait for a retry, so it comes first.
func (s *blockedSearch) reasonOf(head *storage.Row) (_ WaitReason, blocking bool) {
	halt, halted := s.waits.haltOf(subscriptionOf(head))
	switch {
	case s.hanging[head.ID]:
		return WaitReason{Kind: WaitRunning}, true
	case halted && !head.Held():
		return halt, true
	case waitsByItself(head):
		return WaitReason{Kind: waitKindOf(s.box, head)}, true
	}
	return WaitReason{}, false
}
