package handlercall

import "context"

// A Buffer collects what a handler of the library writes for the messages of a shared
// transaction, to store it with few statements.
type Buffer interface {
	// Flush is called once, just before the commit. After an error, the transaction is rolled back.
	Flush(ctx context.Context) error
}
