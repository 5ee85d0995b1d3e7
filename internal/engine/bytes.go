package engine

import (
	"github.com/capbus/gocap/storage"
)

const (
	// MaxPollBytes bounds the headers and bodies that one poll reads.
	MaxPollBytes = 8 << 20
	// MaxInFlightBytes is the default size of in-flight headers and bodies at which the outbox, or
	// an inbox group, stops fetching. One poll or delivery can exceed it.
	MaxInFlightBytes = 32 << 20
)

// Size returns the bytes that a row counts against these limits.
func Size(rec *storage.Record) int64 { return int64(len(rec.Headers) + len(rec.Body)) }

// PollBytes returns the size of one poll or insert under a limit of in-flight bytes.
func PollBytes(inFlight int) int { return max(1, min(MaxPollBytes, inFlight/8)) }
