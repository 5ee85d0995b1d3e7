package transport

import "context"

// BacklogCounter is an optional interface that shows operators how far a group is behind. A bus
// calls it about twice a minute for each group.
type BacklogCounter interface {
	// Backlog returns about how many messages wait in the broker for the source's group. Those that
	// are delivered but not acknowledged may be included. It changes nothing, disturbs no delivery,
	// and returns when ctx ends. Any error means that the transport cannot tell, and is not logged.
	Backlog(ctx context.Context, src Source) (int, error)
}

// ConsumerCounter is an optional interface by which a starting bus notices that its group already runs on other tables.
type ConsumerCounter interface {
	// Consumers returns how many consumers the source's queue has in all processes. It returns 0 for a queue that
	// does not exist, or that other programs may read. It declares nothing, and returns when ctx ends. Any error
	// means that the transport cannot tell.
	Consumers(ctx context.Context, src Source) (int, error)
}
