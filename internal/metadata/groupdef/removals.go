package groupdef

import (
	"context"
	"encoding/json"
	"fmt"
	"slices"

	"github.com/capbus/gocap/internal/message/ids"
	"github.com/capbus/gocap/internal/message/pattern"
	"github.com/capbus/gocap/internal/metadata"
	"github.com/capbus/gocap/storage"
)

// A removal leaves the bindings of a group as they are, because a publisher would otherwise keep the topic's messages,
// and all later ones of their keys. The receivers drop those messages instead.
//
// The marks for that are entries of their own, because an older release drops the fields of a definition that it does not know.
// A mark names one entry of Group.Former, with its time. So nobody has to delete it when the topic returns: if the
// topic is then lost again, as in a rollback, it has a later entry without a mark, and its messages wait.

// RemovalKind is the kind of the marks. It is part of the stored format.
const RemovalKind = "removed-topic"

// removal marks a former handler that an operator has removed. It has no version, because a new version inherits
// Group.Former. It is part of the stored format.
type removal struct {
	Handler

	Group      string `json:"group"`
	Subscriber string `json:"subscriber"`
	Until      int64  `json:"until"` // in nanoseconds since 1970
}

func removalOf(group string, f Former) removal {
	return removal{Handler: f.Handler, Group: group, Subscriber: f.Subscriber, Until: f.Until.UnixNano()}
}

// MarkRemoved is called by the change of an Update, with entries of g.Former. It changes the definition too,
// because a Catalog reads the marks only then.
func MarkRemoved(ctx context.Context, store storage.Metadata, g *Group, formers []Former) error {
	for _, f := range formers {
		value, err := json.Marshal(removalOf(g.Name, f))
		if err != nil {
			return err
		}
		name := storage.ID(ids.Derived(string(value))).String()
		if err := store.PutEntry(ctx, storage.Entry{Kind: RemovalKind, Name: name, Value: value}, 0); err != nil {
			return err
		}
	}
	g.Revision++
	return nil
}

// Removals is a set of marks. The zero value is empty.
type Removals struct{ marks map[removal]bool }

// ReadRemovals returns the marks of all groups.
func ReadRemovals(ctx context.Context, store storage.Metadata) (Removals, error) {
	entries, err := store.Entries(ctx, storage.EntryQuery{Kind: RemovalKind, Limit: metadata.MaxEntries})
	if err != nil {
		return Removals{}, err
	}
	marks := make(map[removal]bool, len(entries))
	for _, e := range entries {
		var mark removal
		if err := json.Unmarshal(e.Value, &mark); err != nil {
			return Removals{}, fmt.Errorf("metadata entry %s %q is damaged: %w", RemovalKind, e.Name, err)
		}
		marks[mark] = true
	}
	return Removals{marks}, nil
}

// Has reports whether an operator has removed a former handler of a group.
func (rs Removals) Has(g *Group, f Former) bool { return rs.marks[removalOf(g.Name, f)] }

// Drops reports whether no subscription of a group takes a topic, and an operator has removed the last one that did.
func (rs Removals) Drops(g *Group, topic string) bool {
	f, lost := g.LastTaker(topic)
	return lost && rs.Has(g, f)
}

// HasEnded reports whether an operator has removed the last handler of a row with a subscriber and a topic.
func (rs Removals) HasEnded(g *Group, subscriber, topic string) bool {
	if subscriber == "" {
		return rs.Drops(g, topic)
	}
	for _, f := range slices.Backward(g.Former) {
		if f.HasHad(subscriber, topic) {
			return rs.Has(g, f)
		}
	}
	return false
}

// LastTaker returns the handler that has had a topic last. It reports false if a subscription takes the topic, or none ever has.
func (g *Group) LastTaker(topic string) (_ Former, lost bool) {
	for _, f := range slices.Backward(g.Former) {
		if pattern.Overlap(f.Topic, topic) {
			return f, !g.Takes(topic)
		}
	}
	return Former{}, false
}
