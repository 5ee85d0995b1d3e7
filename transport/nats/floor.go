package nats

import (
	"fmt"

	"github.com/nats-io/nats.go/jetstream"
)

// correctFloor raises the acknowledgement floor of a replicated consumer to where it started. The server
// reports 0 until the consumer's first message is acknowledged. It returns an error if the start is
// unknown, and the stream has messages from before it.
func correctFloor(c *jetstream.ConsumerInfo, stream jetstream.StreamState) error {
	if c.NumAckPending == 0 || c.AckFloor.Stream > 0 {
		return nil
	}
	start := c.Created
	switch {
	case c.Config.DeliverPolicy == jetstream.DeliverAllPolicy:
		return nil
	case c.Config.DeliverPolicy == jetstream.DeliverByStartSequencePolicy:
		c.AckFloor.Stream = max(c.Config.OptStartSeq, 1) - 1
		return nil
	case c.Config.OptStartTime != nil:
		start = *c.Config.OptStartTime
	}
	if stream.Msgs == 0 || !stream.FirstTime.Before(start) {
		return nil
	}
	return fmt.Errorf("consumer %s has not acknowledged its first message, and the server does not say which that is, so the older messages of stream %s would run too; "+
		"let the old release acknowledge or terminate the pending messages (%d), or create the consumer again at the sequence of the first of them",
		c.Name, c.Stream, c.NumAckPending)
}
