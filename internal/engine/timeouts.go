package engine

import "time"

const (
	// StatementTimeout bounds one statement of the inbox engine, so that a database that hangs cannot hang a loop.
	StatementTimeout = 10 * time.Second
	// MaxInsertWait is the longest wait between two attempts to insert the same rows into the inbox.
	MaxInsertWait = 500 * time.Millisecond
)
