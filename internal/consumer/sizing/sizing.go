// Package sizing warns of a lasting shortage of workers or connections, and suggests numbers. It only reads
// the engine, so it cannot change how a message is handled.
package sizing

import (
	"context"
	"time"

	"github.com/capbus/gocap/internal/consumer/attempt"
	"github.com/capbus/gocap/internal/engine"
)

// LongWait is how long a receiver or a handler must wait for a resource before that is reported.
const LongWait = 10 * time.Second

// Subscription is what a review reads of the engine.
type Subscription interface {
	Stats() Stats
	// CountBacklog returns the rows that wait in memory, plus up to limit in the table, plus its known part of the broker's.
	CountBacklog(ctx context.Context, limit int) int
}

// Stats is a snapshot of a subscription.
type Stats struct {
	Line                           engine.Load // its rows in memory
	Workers, MaxWorkers, BatchSize int
	Slots                          int // how many inbox transactions it should keep open at most; 0 means no limit

	Mean      time.Duration // of an attempt
	LastStart time.Time     // when it last got a worker

	// These are totals since the start.
	Worked             time.Duration // by its pool
	InTx               time.Duration // for which its inbox transactions were open
	Received, Finished int64
	Conflicts          attempt.Conflicts

	InTable           bool // rows that could run on another worker wait in the table
	WorkersLimitPolls bool // as in admission.Snapshot
	Restrained        bool // it is slowed down on purpose
	LacksSpare        bool // other subscriptions occupy all workers, and it would have a spare one by default
	Yielded           bool // it has left rows unowned because it had no worker
}
