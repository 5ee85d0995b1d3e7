package consumer

import (
	"context"
	"errors"
	"log/slog"
	"time"

	"github.com/capbus/gocap/internal/consumer/identity"
	"github.com/capbus/gocap/internal/engine"
	"github.com/capbus/gocap/internal/util/backoff"
	"github.com/capbus/gocap/storage"
)

const (
	matchBatch = 20  // unmatched rows read at once; they are read whole
	matchPages = 100 // reads in one round
	stalePolls = 60  // polls for unserved rows per UnhandledAfter
)

// registerPendingChecks adds this consumer's queues and groups to the pending-work
// check.
func (c *Consumer) registerPendingChecks() {
	var keys []storage.Lane
	for queue := range c.queues {
		keys = append(keys, storage.Lane{Group: queue.group, Subscriber: queue.subscriber})
	}
	groups := c.Groups()
	c.cfg.Renewer.Ask(keys, groups)
	for _, k := range c.cfg.OtherVersions {
		k.Ask(keys, groups)
	}
}

// matchLoop polls for rows without a subscription. It handles those that match one now,
// and fails the others after UnhandledAfter.
func (c *Consumer) matchLoop(ctx context.Context, renewer *engine.Renewer) {
	stale := time.Now().Add(c.cfg.UnhandledAfter)
	absent := &absences{c: c, version: renewer.Version(), since: map[queueKey]time.Time{}}
	var after int64
	var returned map[storage.ID]bool // by the last poll for stale rows
	skipped := false                 // the current scan has gone past a row after an error
	for {
		if t, err := renewer.Wait(ctx); err == nil {
			after, err = c.matchUnmatched(ctx, t, after)
			if err = errors.Join(err, absent.refresh(ctx)); err == nil && !time.Now().Before(stale) {
				var some bool
				if some, err = c.endStale(ctx, t, absent, &returned); err == nil && !some {
					stale = time.Now().Add(c.cfg.UnhandledAfter / stalePolls)
				}
			}
			if err = errors.Join(err, c.pollUnserved(ctx, t, renewer.Version())); err != nil && ctx.Err() == nil {
				c.cfg.Log.Warn(ctx, "polling for messages without a subscription failed", "", slog.Any("err", err))
			}
			if err != nil || !skipped {
				renewer.Stage("finding subscriptions for unmatched messages in").Record(err, 2*c.cfg.AdoptInterval+statementTimeout)
			}
			skipped = after != 0 && (skipped || err != nil)
		}
		wait := c.cfg.AdoptInterval
		if c.unservedQueues.some() {
			wait = min(wait, unservedWait)
		}
		if !backoff.Sleep(ctx, wait) {
			return
		}
	}
}

// matchUnmatched reads some pages from the cursor after, and returns the new cursor,
// which is 0 at the end.
func (c *Consumer) matchUnmatched(ctx context.Context, lease *engine.Lease, after int64) (int64, error) {
	for range matchPages {
		groups := c.active()
		if len(groups) == 0 || lease.NoUnmatched(groups) {
			return 0, nil
		}
		recs, err := unmatched(ctx, lease, groups, after)
		if err != nil {
			return after, err
		}
		for _, rec := range recs {
			if g := c.group(rec.Group); g != nil && g.full() {
				return after, nil // the next round goes on here
			}
			after = rec.Position.Seq
			if _, err := c.split(ctx, lease, rec); err != nil {
				return after, err
			}
		}
		if len(recs) < matchBatch {
			return 0, nil
		}
	}
	return after, nil
}

// statementTimeout bounds one statement: a database that hangs must not hang the
// loop.
const statementTimeout = 10 * time.Second

func unmatched(ctx context.Context, lease *engine.Lease, groups []string, after int64) ([]*storage.Record, error) {
	ctx, cancel := context.WithTimeout(ctx, statementTimeout)
	defer cancel()
	return lease.Unmatched(ctx, groups, after, matchBatch)
}

// split turns an unmatched row into rows of the subscriptions that match it; it
// reports false when none does.
func (c *Consumer) split(ctx context.Context, lease *engine.Lease, rec *storage.Record) (bool, error) {
	g := c.group(rec.Group)
	if g == nil {
		return false, nil
	}
	into, held := g.copies(rec, g.matching(rec.Topic))
	if len(into) == 0 {
		return false, nil
	}
	if err := g.identity.Reidentify(ctx, rec, into); err != nil {
		return true, err
	}
	if err := g.identity.ReplaceReusedIDs(ctx, into); err != nil {
		return true, err
	}
	if err := g.storeForPeers(ctx, lease, rec, into); err != nil {
		return true, err
	}
	into, err := g.withoutVersionDuplicates(ctx, into)
	if err != nil {
		return true, err
	}
	if len(into) == 0 {
		return true, dropUnmatched(ctx, lease, rec)
	}
	g.c.executor.InFlight.Hold(held...)
	sctx, cancel := context.WithTimeout(ctx, statementTimeout)
	fresh, err := lease.Split(sctx, rec, into...)
	cancel()
	if err != nil {
		g.c.executor.InFlight.Leave(held...)
		return true, err
	}
	g.admitFresh(storedPart{lease: lease, held: held, fresh: fresh})
	return true, nil
}

// matching returns the subscriptions whose pattern matches a topic.
func (g *group) matching(topic string) (routes []*route) {
	for _, rt := range g.routes {
		if rt.Matches(topic) {
			routes = append(routes, rt)
		}
	}
	return routes
}

// copies returns a new row for each target of a stored message, and
// the ids of those that do not wait for their key.
func (g *group) copies(rec *storage.Record, targets []*route) (into []*storage.Record, unordered []storage.ID) {
	for _, rt := range targets {
		r := recordFor(&rt.Route, &storage.Record{
			Version: rec.Version, Group: rec.Group, Topic: rec.Topic, MessageID: rec.MessageID,
			Headers: rec.Headers, Body: rec.Body, Tenant: g.c.tenantOf(rec),
		}, g.keysOfRow(rec))
		identity.KeepImported(rec, r)
		if into = append(into, r); !inOrder(r) {
			unordered = append(unordered, r.ID)
		}
	}
	return into, unordered
}

func (c *Consumer) group(name string) *group {
	for _, g := range c.groups {
		if g.name == name {
			return g
		}
	}
	return nil
}

// endStale takes over rows of its groups that have been due for UnhandledAfter
// and have no live owner, and reports whether it has kept some. It returns those whose subscription
// another instance still has.
//
// A row with a key may have spent that time behind an earlier one, so that the instances with its
// subscription have had no chance to take it. It is returned, and kept only by the next poll.
func (c *Consumer) endStale(ctx context.Context, lease *engine.Lease, absent *absences, returned *map[storage.ID]bool) (some bool, err error) {
	var queues []storage.Lane
	for _, name := range c.active() {
		if !absent.awaits(name) && !c.group(name).onlyPausedRowsAreStale(ctx, absent.version) { // the query cannot leave out one subscription
			queues = append(queues, storage.Lane{Group: name, Limit: matchBatch})
		}
	}
	if len(queues) == 0 {
		return false, nil
	}
	poll := c.executor.InFlight.Begin()
	defer poll.End()
	tctx, cancel := context.WithTimeout(ctx, statementTimeout)
	recs, err := lease.TakeOver(tctx, storage.Query{Lanes: queues, Stale: c.cfg.UnhandledAfter, MaxBytes: c.cfg.MaxBytes, Locked: c.cfg.Locked})
	cancel()
	if err != nil {
		return false, err
	}
	var admitted []*storage.Record
	before := *returned
	*returned = map[storage.ID]bool{}
	for _, rec := range recs {
		if rec.Subscriber == "" && !rec.Final { // the scan has not reached it yet
			if ours, _ := c.split(ctx, lease, rec); ours { // after an error, the scan retries it
				continue
			}
		}
		if inOrder(rec) && c.routeOf(rec) != nil {
			c.pollKeys([]*storage.Record{rec}) // it is served here, in its turn
			continue
		}
		switch {
		case !poll.Take(rec.ID):
		case (absent.expects(rec) || inOrder(rec) && !before[rec.ID]) && lease.CanShare():
			(*returned)[rec.ID] = true
			c.group(rec.Group).share(ctx, lease, []storage.ID{rec.ID})
			c.executor.InFlight.Leave(rec.ID)
		default:
			admitted = append(admitted, rec)
		}
	}
	c.admitOrReassign(ctx, lease, admitted)
	return len(recs) > len(*returned), nil
}

const noSubscription = "no subscription takes it"

// unserved ends a row without a subscription.
func (c *Consumer) unserved(ctx context.Context, lease *engine.Lease, rec *storage.Record, reason string) {
	c.endUnserved(ctx, &engine.Row{Record: rec, Lease: lease}, reason)
}

// endUnserved fails a row permanently, unless it was stored only in case its subscription returned.
func (c *Consumer) endUnserved(ctx context.Context, r *engine.Row, reason string) {
	attrs := []slog.Attr{
		slog.String("topic", r.Topic), slog.String("group", r.Group), slog.String("subscriber", r.Subscriber), slog.String("msg_id", r.MessageID), c.cfg.Log.Tenant(r.Headers),
	}
	if c.storedAfterStop(ctx, r.Record) {
		c.cfg.Log.Warn(ctx, "skipping messages that arrived after their subscription was removed", r.Group+"\x00"+r.Subscriber, attrs...)
		c.executor.Skip(r, removedNote, c.cfg.Policy.KeepFailed)
		return
	}
	c.cfg.Log.Log.LogAttrs(ctx, slog.LevelError, "message not handled, no subscription takes it", attrs...)
	c.executor.Record(r, c.cfg.Policy.Final(r.Record, reason, false))
}
