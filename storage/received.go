package storage

import "context"

// MaxReceivedIDs is the most ids in one call of FindReceived.
const MaxReceivedIDs = 500

// InboxScope is where a message id is unique.
type InboxScope struct{ Version, Group, Subscriber, Topic string }

// ReceivedFinder is optional on a Storage. With it, a bus looks for the duplicates of other versions
// in batches. Without it, each received message costs a call of Operator.List during a change of version.
type ReceivedFinder interface {
	// FindReceived returns those of the message ids that have an inbox row in the scope, in any state
	// and in any order. The ids are distinct, and as in a stored Record.MessageID.
	FindReceived(ctx context.Context, scope InboxScope, messageIDs []string) ([]string, error)
}
