package handlercall

import (
	"context"
	"iter"
)

// Sharing describes the messages for which a Buffer is created.
type Sharing struct {
	// Bodies yields those of the current message and the later ones, until one cannot be decrypted.
	Bodies iter.Seq[[]byte]
	// Speculative means that the messages run alone after a failure, and not together again.
	Speculative bool
}

// A Buffer collects what a handler of the library writes for the messages of a shared
// transaction, to store it with few statements.
type Buffer interface {
	// Seal is called before other code uses the transaction, and stores what that code could read
	// or change. It may be called repeatedly. After an error, Flush fails too.
	Seal(ctx context.Context) error
	// Flush is called once, just before the commit. After an error, the transaction is rolled back.
	Flush(ctx context.Context) error
}
