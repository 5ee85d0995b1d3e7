package captest

import (
	"context"
	"slices"
	"testing"

	"github.com/capbus/gocap/cap"
	"github.com/capbus/gocap/internal/message/sibling"
	"github.com/capbus/gocap/operator"
	"github.com/capbus/gocap/storage"
)

// waitingKeys finds the messages of a box that are behind one that is due later. It takes them oldest first.
type waitingKeys struct {
	tb  testing.TB
	bus *cap.Bus
	box operator.Box

	waiting  map[groupKey][]*operator.Message
	stored   map[string]string       // keys, by row id
	siblings map[string]*sibling.Set // by group
}

// groupKey has the key as operators see it, which is the same for all publishers.
type groupKey struct{ version, group, key string }

func newWaitingKeys(tb testing.TB, bus *cap.Bus, box operator.Box) *waitingKeys {
	tb.Helper()
	return &waitingKeys{tb: tb, bus: bus, box: box, waiting: map[groupKey][]*operator.Message{}, stored: map[string]string{}, siblings: map[string]*sibling.Set{}}
}

// add takes an unfinished message with a key, and reports whether it is due and waits for no other.
func (w *waitingKeys) add(m *operator.Message, due bool) bool {
	key := groupKey{m.Version, m.Group, m.Key}
	due = due && !slices.ContainsFunc(w.waiting[key], func(first *operator.Message) bool { return w.blocks(first, m) })
	sameTurn := func(first *operator.Message) bool { return first.Subscriber == m.Subscriber && w.haveOneKey(first, m) }
	if !due && !slices.ContainsFunc(w.waiting[key], sameTurn) {
		w.waiting[key] = append(w.waiting[key], m)
	}
	return due
}

func (w *waitingKeys) blocks(first, later *operator.Message) bool {
	if !w.haveOneKey(first, later) {
		return false
	}
	if first.Subscriber == later.Subscriber {
		return true
	}
	firstRow := sibling.Row{Subscriber: first.Subscriber, ID: w.rowID(first), Seq: 1}
	laterRow := sibling.Row{Subscriber: later.Subscriber, ID: w.rowID(later), Seq: 2}
	return sibling.Orders(w.storedKey(later)) && w.siblingsIn(later.Group).Blocks(firstRow, laterRow)
}

func (w *waitingKeys) haveOneKey(a, b *operator.Message) bool {
	return w.box == operator.Published || w.storedKey(a) == w.storedKey(b)
}

func (w *waitingKeys) rowID(m *operator.Message) storage.ID {
	id, err := storage.ParseID(m.ID)
	w.check(err)
	return id
}

// storedKey returns the key of an inbox row with its publisher's scope, or "" if the row has been deleted.
func (w *waitingKeys) storedKey(m *operator.Message) string {
	if key, ok := w.stored[m.ID]; ok {
		return key
	}
	f := storage.Filter{Box: storage.Inbox, IDs: []storage.ID{w.rowID(m)}}
	found, err := w.bus.Options().Storage.List(context.WithoutCancel(w.tb.Context()), f, storage.Page{Limit: 1})
	w.check(err)
	for _, row := range found.Rows {
		w.stored[m.ID] = row.Key
	}
	return w.stored[m.ID]
}

// siblingsIn reads the instances' reports, because another bus on the storage may have the handlers.
func (w *waitingKeys) siblingsIn(group string) *sibling.Set {
	if set, ok := w.siblings[group]; ok {
		return set
	}
	op, err := w.bus.Operator()
	w.check(err)
	instances, err := op.Instances(context.WithoutCancel(w.tb.Context()))
	w.check(err)
	topics := map[string]string{}
	for _, in := range instances {
		for _, s := range in.Subscriptions {
			if s.HasSiblings && s.Group == group {
				topics[s.Name] = s.Topic
			}
		}
	}
	w.siblings[group] = sibling.NewSet(topics)
	return w.siblings[group]
}

func (w *waitingKeys) check(err error) {
	w.tb.Helper()
	if err != nil {
		w.tb.Fatalf("captest: %v", err)
	}
}
