package cap

import (
	"context"

	"github.com/capbus/gocap/internal/engine"
)

// PostponeCallback asks for another call of Options.FailedThresholdCallback for the same message, for
// example because the callback's database is unavailable. Call it with the callback's context before the
// callback returns. A later poll repeats the call, also after a restart, and other callbacks run meanwhile.
// Health reports a stall if callbacks are only postponed for Options.StallTimeout.
//
// It returns false if there will be no further call: outside a callback, and in a group with
// subscribe.BrokerRetry, whose messages have no row.
func PostponeCallback(ctx context.Context) bool { return engine.PostponeCallback(ctx) }
