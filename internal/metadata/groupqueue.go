package metadata

import (
	"context"
	"encoding/json"
	"fmt"

	"github.com/capbus/gocap/internal/message/ids"
	"github.com/capbus/gocap/storage"
)

// GroupQueues is the kind of a GroupQueue. It is part of the stored format.
const GroupQueues = "group-queue"

// GroupQueue is the transport.QueueDescription of a group in one version. The instances that have the group store
// it, because an operator has no transport, and a release without the group may no longer configure its queue.
type GroupQueue struct {
	Name    string   `json:"name,omitempty"` // empty if the queue ends with its process
	Delete  []string `json:"delete,omitempty"`
	Unbinds bool     `json:"unbinds,omitempty"`
	// Routing is transport.Traits.Routing.
	Routing bool `json:"routing,omitempty"`
	// Declared is the name of the queue's entry of DeclaredTopics.
	Declared string `json:"declared,omitempty"`
}

// groupQueueName takes a transport.Source.Group.
func groupQueueName(source string) string { return storage.ID(ids.Derived(source)).String() }

// PutGroupQueue stores the description of a transport.Source.Group.
func PutGroupQueue(ctx context.Context, store storage.Metadata, source string, q GroupQueue) error {
	return Table[GroupQueue]{store: store, kind: GroupQueues}.Put(ctx, groupQueueName(source), q, 0)
}

// FindGroupQueue returns the description of a transport.Source.Group. It is nil if only 0.13.0 or earlier has had the group.
func FindGroupQueue(ctx context.Context, store storage.Metadata, source string) (q *GroupQueue, _ error) {
	found, err := store.FindEntries(ctx, GroupQueues, []string{groupQueueName(source)})
	if err != nil || len(found) == 0 {
		return nil, err
	}
	if err := json.Unmarshal(found[0].Value, &q); err != nil {
		return nil, fmt.Errorf("metadata entry %s %q is damaged: %w", GroupQueues, found[0].Name, err)
	}
	return q, nil
}
