package consumer

import (
	"fmt"
	"time"

	"github.com/capbus/gocap/internal/consumer/attempt"
	"github.com/capbus/gocap/internal/engine"
	"github.com/capbus/gocap/storage"
	"github.com/capbus/gocap/transport"
)

// attemptConfig is called once the executor exists.
func (c *Consumer) attemptConfig() attempt.Config {
	cfg := &c.cfg
	a := attempt.Config{
		Executor: c.executor, Slots: attempt.NewTxSlots(cfg.Storage, cfg.TxHold), Log: cfg.Log, Advice: cfg.Advice,
		Settler: c.store.settler, Isolator: c.store.isolator, Expirer: c.store.expirer,
		Context: cfg.Context, CheckReply: c.checkReply, Reply: cfg.Reply, Now: cfg.Now, Decrypter: cfg.Decrypter,
		TenantHeader: cfg.TenantHeader, Compact: cfg.Compact, KeepDone: cfg.KeepDone, RetryUndecodableFor: cfg.RetryUndecodableFor,
	}
	if a.Now == nil {
		a.Now = time.Now
	}
	if cfg.Trace != nil {
		a.Hooks = cfg.Trace.Hooks
	}
	return a
}

// checkReply validates the reply topic that a message names.
func (c *Consumer) checkReply(topic string) error {
	if topic == "" {
		return nil
	}
	if err := transport.CheckTopic(WithPrefix(c.cfg.TopicPrefix, topic)); err != nil {
		return fmt.Errorf("invalid reply topic: %w", err)
	}
	for _, pattern := range c.cfg.AllowedReplies {
		if transport.Match(pattern, topic) {
			return nil
		}
	}
	return fmt.Errorf("the message requests a reply on %q, which Options.AllowedReplyTopics does not allow; "+
		"to allow it, add the topic and retry the message", topic)
}

func (rt *route) addRunner() {
	shared := attempt.Shared{Limiters: rt.limiters, Circuit: rt.breaker, Running: rt.running, Committing: rt.committing}
	rt.runner = attempt.NewRunner(&rt.group.c.attempts, rt.Route, rt, shared)
	for _, x := range rt.Extensions {
		if caller, ok := x.(attempt.Caller); ok {
			caller.UseRunner(rt.runner)
		}
	}
}

func (rt *route) batchSize() int            { return rt.runner.BatchSize() }
func (rt *route) batching() engine.Batching { return rt.runner.CurrentBatching() }

// These methods, and those in breaker.go and backlog.go, implement attempt.Subscription.

func (rt *route) ContinueRun(r *engine.Row) *Run          { return rt.group.continueRun(r) }
func (rt *route) EndRun(run *Run)                         { rt.group.endRun(run) }
func (rt *route) Workers() int                            { return rt.workers() }
func (rt *route) RowDone(id storage.ID)                   { rt.turns.leave(id) }
func (rt *route) HandlerSucceeded()                       { rt.failures.reset(rt.Announce == nil) }
func (rt *route) BroadcastHandled()                       { rt.failures.reset(true) }
func (rt *route) HandlerFailed(row storage.ID, err error) { rt.failures.add(row, err) }

func (rt *route) CanPassOn(r *engine.Row) bool {
	return r.Version == rt.group.c.cfg.Version && rt.group.c.shares(r.Lease)
}
