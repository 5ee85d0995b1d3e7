// Package subscribe defines subscriptions, which connect a topic to a handler, and their options and middleware.
//
// # A subscription
//
// [To] returns a subscription for the Subscriptions field of a bus's options.
// [github.com/capbus/gocap/cap.Subscribe] takes the same arguments, and registers the subscription for the whole process.
//
// Most subscriptions need no option:
//
//	type Price struct {
//		ProductID string `gorm:"primaryKey"`
//		Cents     int
//	}
//
//	func savePrices(db *gorm.DB) subscribe.Subscription { // db is from ContextDB
//		save := func(ctx context.Context, price Price) error {
//			if price.Cents < 0 {
//				return subscribe.Reject(errors.New("the price is negative")) // a retry would not help
//			}
//			return db.WithContext(ctx).Save(&price).Error
//		}
//		return subscribe.To("price.changed", save)
//	}
//
// This handler's write commits together with the message's success, so it takes effect exactly once; see
// [github.com/capbus/gocap/storage/gormstore.Store.ContextDB]. The code runs without a server as the example "Subscription" of
// [github.com/capbus/gocap/storage/sqlite].
//
// Every [Group] gets its own copy of a message, and the instances of a group share the work. Two handlers of
// one topic in a group each need a [Name].
//
// # Order
//
// A subscription handles a publisher's messages with the same key one after another, in the order of publishing.
// Other messages run in parallel. The publisher sets the key with [github.com/capbus/gocap/cap.WithKey].
// The order extends to its siblings: the program's other subscriptions in its group that have no option for their
// order, and no topic in common with it. For that, the transport must keep an order across topics.
//
//   - [Ordered] gives a subscription an order of its own, so that it neither waits for others nor delays them.
//   - [OrderedWith] gives one order to all subscriptions that pass the same name.
//   - [Sequential] runs one message at a time, so it needs no keys.
//   - [Unordered] runs messages in parallel even if they have the same key.
//
// # Errors and retries
//
// When a handler returns an error, its inbox transaction is rolled back and the message is retried. By default, the message
// fails permanently after 50 attempts, and is kept until an operator retries or deletes it.
//
//   - [Reject] fails the message at once, and [RetryAfter] chooses the wait before the next attempt.
//   - [Snooze] postpones the message, and does not count as an attempt.
//   - [FailedRetryCount] and [RetryBackoff] set a subscription's attempts and waits.
//   - [CircuitBreaker] stops calling a handler while the system that it needs is down.
//
// # Workers and limits
//
// A group has 16 workers in each instance, fewer on a small pool, and at least one for each CPU. [Concurrency] changes
// that for a subscription. [RateLimit] and [GlobalConcurrency] apply to all instances together.
//
// A handler is cancelled after 30 minutes, and each retry gets twice as long, unless you set [Timeout].
//
// # Other kinds of handlers
//
//   - [ToBatch] gives a handler several messages at once, and [LatestOnly] skips outdated ones.
//   - [Reply] publishes the handler's result, and [Broadcast] delivers a message to every instance.
//   - [Tagged] makes subscriptions of a struct's fields, and [With] wraps a handler in [Middleware].
//
// # Testing
//
// Pass subscriptions to [github.com/capbus/gocap/cap/captest.NewWith], which runs them on a bus of the test's own.
// The overview of [github.com/capbus/gocap/cap] has a complete test, and its examples run many of these options on a bus.
//
// The manual has more on [handlers], [ordering] and [testing your code].
//
// [handlers]: https://github.com/capbus/gocap/blob/main/docs/handlers.md
// [ordering]: https://github.com/capbus/gocap/blob/main/docs/ordering.md
// [testing your code]: https://github.com/capbus/gocap/blob/main/docs/testing.md
package subscribe
