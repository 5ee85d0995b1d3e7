package storage

import "context"

// SubscriberLister is optional on an Operator. With it, a bus searches a large backlog for
// the rows of renamed subscriptions only if there can be any.
type SubscriberLister interface {
	// Subscribers returns the names of a group's subscriptions that have inbox rows in any
	// state, in any order. Its cost must not grow with the number of rows.
	Subscribers(ctx context.Context, version, group string) ([]string, error)
}
