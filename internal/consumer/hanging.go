package consumer

import (
	"context"
	"fmt"
	"log/slog"
	"time"

	"github.com/capbus/gocap/internal/consumer/attempt"
	"github.com/capbus/gocap/internal/engine"
)

// returnGrace is the time that a handler gets to clean up after its timeout.
const returnGrace = 2 * time.Second

// ReviewCalls reports the handlers that do not return. One without a timeout is only logged, because
// long jobs are allowed. One goroutine calls it every few seconds.
func ReviewCalls(ctx context.Context, c *Consumer, stallAfter time.Duration) {
	for _, g := range c.groups {
		for _, rt := range g.routes {
			for _, o := range rt.runner.Overruns(returnGrace) {
				c.warn(ctx, "a handler has outlived its timeout", rt.LogKey()+"\x00"+o.MessageID,
					fmt.Sprintf("in subscription %s of group %s, %s", rt.Name, rt.Group, rt.describeOverrun(o)))
			}
			for _, id := range rt.runner.TakeLongCalls(stallAfter) {
				c.cfg.Log.Log.LogAttrs(ctx, slog.LevelWarn, "a handler without a timeout has run for longer than StallTimeout; if it hangs, set Options.HandlerTimeout",
					slog.String("group", rt.Group), slog.String("subscriber", rt.Name), slog.String("msg_id", id))
			}
		}
	}
}

// HangingCalls returns a stall for each subscription with a call that has outlived its timeout by stallAfter.
func HangingCalls(c *Consumer, stallAfter time.Duration) (stalls []engine.Stall) {
	for _, g := range c.groups {
		for _, rt := range g.routes {
			if overruns := rt.runner.Overruns(stallAfter); len(overruns) > 0 {
				stalls = append(stalls, engine.Stall{
					Stage: fmt.Sprintf("a call of subscription %s of group %s", rt.Name, rt.Group),
					Since: overruns[0].Deadline, Err: rt.describeOverrun(overruns[0]),
				})
			}
		}
	}
	return stalls
}

func (rt *route) describeOverrun(o attempt.Overrun) string {
	return fmt.Sprintf("the call for message %s has not returned after its timeout of %s; "+
		"restart the process to release the message, and pass the handler's context to every call that can block", o.MessageID, rt.Timeout)
}
