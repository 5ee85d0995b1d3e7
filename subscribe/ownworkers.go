package subscribe

// OwnWorkers moves a subscription out of its group's workers, so that a slow handler delays no other
// subscription. It gets as many workers as its Concurrency, and its own Options.MaxInFlightBytes.
// Its backlog waits in the inbox, where Options.MaxInboxBacklog does not limit it.
//
// Unlike a change of Group, this keeps the queue and the inbox rows. It can be added or removed
// in a rolling deployment without losing, repeating or reordering a message. RateLimit and
// GlobalConcurrency imply it, and BrokerRetry excludes it.
func OwnWorkers() Option { return func(s *Subscription) { s.ownWorkers = true } }
