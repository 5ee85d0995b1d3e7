package cap

import (
	"fmt"
)

var errNotRunning = fmt.Errorf("%w; a group can be paused between Start and Stop, and a Stop ends the pause", ErrNotRunning)

// Pause stops a group in this process: it receives nothing more and starts no
// handler. Handlers that run finish. Messages that have not started stay in the
// table, or with the broker, until Resume. Other instances go on with the messages
// that they receive, but do not take the rows of this process. With memqueue,
// or another transport without queues, the group keeps storing messages in the inbox.
//
// The group is named as in its subscriptions. Pause lasts until Resume or Stop, and
// may be repeated. It fails if the bus is not running or has no such group.
func (b *Bus) Pause(group string) error {
	e := b.engines.Load()
	if e == nil {
		return fmt.Errorf("cap: pause %s: %w", group, errNotRunning)
	}
	if err := e.consumer.Pause(group); err != nil {
		return fmt.Errorf("cap: pause: %w", err)
	}
	return nil
}

// Resume ends a Pause, if there is one. A group that Operator.Pause has paused on all
// instances stays paused.
// Errors are those of Pause.
func (b *Bus) Resume(group string) error {
	e := b.engines.Load()
	if e == nil {
		return fmt.Errorf("cap: resume %s: %w", group, errNotRunning)
	}
	if err := e.consumer.Resume(group); err != nil {
		return fmt.Errorf("cap: resume: %w", err)
	}
	e.resumed()
	return nil
}

// resumed polls for the messages that have waited during a pause.
func (e *engines) resumed() {
	e.handleRetry.Kick()
	e.handleOrder.Kick()
}
