package operator

import "github.com/capbus/gocap/internal/metadata"

// forwardsToShards reports whether the subscription is that of a home bus of package capshard. Its Topic
// says nothing of what the group receives.
func (s Subscription) forwardsToShards() bool { return s.Name == metadata.ShardForwarder }

// isInHomeInbox reports whether the message is only on its way to a shard, so that its state is not a handler's.
func (m *Message) isInHomeInbox() bool { return m.Subscriber == metadata.ShardForwarder }

// wasForwarded reports whether a shard's inbox has taken over from the home inbox.
func (m *Message) wasForwarded() bool { return m.isInHomeInbox() && m.State == Succeeded }
