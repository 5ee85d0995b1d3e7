// Package capwm connects a bus to Watermill programs: the bus becomes a
// message.Publisher with an outbox, and Watermill middleware works on subscriptions.
//
// A CQRS application only has to replace the publisher of its event bus:
//
//	events, err := cqrs.NewEventBusWithConfig(capwm.NewPublisher(bus), config)
//	…
//	err = events.Publish(cap.ContextWithTx(ctx, tx), ProductDeleted{ID: id}) // leaves when tx commits
package capwm
