package nats

import (
	"context"
	"time"

	natsgo "github.com/nats-io/nats.go"

	"github.com/capbus/gocap/transport/internal/broker"
)

const (
	// batchCost is about what the server spends on the file store that it creates and deletes for each
	// batch. That is as long as 200 confirmations take on the same host, but only a few between zones.
	batchCost = 5 * time.Millisecond
	// minBatchedRun spares the server that work for the shortest key runs, however distant it is.
	minBatchedRun = 8
	// The round trip is the fastest of roundTripPings, and is measured again after roundTripAge.
	roundTripPings = 3
	roundTripAge   = 10 * time.Second
)

type roundTrip struct {
	duration time.Duration
	measured time.Time
}

// batchSavesTime reports whether confirming each message of a key run would take longer than a batch.
func (t *Transport) batchSavesTime(ctx context.Context, conn *natsgo.Conn, length int) bool {
	if length < minBatchedRun {
		return false
	}
	known := t.roundTrip.Load()
	if known == nil || time.Since(known.measured) > roundTripAge {
		known = &roundTrip{broker.Timeout, time.Now()}
		for range roundTripPings {
			began := time.Now()
			if broker.Within(ctx, conn.FlushWithContext) != nil {
				return false // sending the first message reports the cause
			}
			known.duration = min(known.duration, time.Since(began))
		}
		t.roundTrip.Store(known)
	}
	return time.Duration(length)*known.duration >= batchCost
}
