// Package subscribe defines subscriptions, their options and middleware.
//
// Create a subscription with cap.Subscribe, [To], [Tagged] or [Reply]. A handler's
// error is retried; [Reject], [RetryAfter], [Snooze] and [OnError] change how.
package subscribe
