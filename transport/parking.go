package transport

import "context"

// Parking is optional on a Transport with Traits.BrokerRetry. It gives operators access
// to parked messages. The group is that of the Source.
type Parking interface {
	// ListParked returns up to limit parked messages and the number of all. They stay
	// parked, but their order may change.
	ListParked(ctx context.Context, group string, limit int) (msgs []ParkedMessage, total int, err error)
	// RetryParked returns the message with an id to its group, with all its attempts.
	RetryParked(ctx context.Context, group, id string) (found bool, err error)
	// CountParked returns the number of parked messages, without reading them.
	CountParked(ctx context.Context, group string) (int, error)
	// RetryAllParked returns the first parked messages to their group, at most the given number,
	// and calls returned for each batch of them. After an error, each of the others is still parked,
	// and some may have been returned too.
	RetryAllParked(ctx context.Context, group string, most int, returned func(n int)) error
}

// ParkedMessage is a message that a group without an inbox could not handle.
type ParkedMessage struct {
	Message  *Message
	Attempts int
	Reason   string
}
