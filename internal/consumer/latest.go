package consumer

import (
	"context"
	"log/slog"
	"slices"
	"time"

	"github.com/capbus/gocap/internal/consumer/attempt"
	"github.com/capbus/gocap/internal/consumer/orderkey"
	"github.com/capbus/gocap/internal/engine"
	"github.com/capbus/gocap/internal/message/wire"
	"github.com/capbus/gocap/storage"
	"github.com/capbus/gocap/transport"
)

// With LatestOnly, a poll starts only the head of a key, and its worker reads the rest of the key run. The
// attempt then has the rows that arrived while the head waited, and a key counts once towards the capacity.

const (
	// maxLatestRun is the most rows that end with one call.
	maxLatestRun = 1000
	// The rows are read in growing pages, because the key run may end early, as at another topic.
	firstLatestPage, latestPageGrowth = 4, 32
)

// TakeLatest implements attempt.Subscription.
func (rt *route) TakeLatest(ctx context.Context, head *engine.Row) []*engine.Row {
	if orderkey.IsDerived(head.Key) { // a release with Sequential has stored them, so their messages have different keys
		return nil
	}
	c := rt.group.c
	poll := c.executor.InFlight.Begin()
	defer poll.End()
	bounded, cancel := context.WithTimeout(ctx, engine.StatementTimeout)
	defer cancel()
	run := latestRun{rt: rt, head: head}
	if err := run.read(bounded); err != nil && ctx.Err() == nil {
		c.cfg.Log.Warn(ctx, "reading the later messages of a key failed; an earlier one is handled", rt.LogKey(),
			slog.String("group", rt.Group), slog.String("subscriber", rt.Name), slog.Any("err", err))
	}
	rows := run.rows[:run.length]
	if len(rows) == 0 || attempt.CannotReplace(rows[len(rows)-1].Record) {
		return nil
	}
	for i, r := range rows {
		if !poll.Take(r.ID) { // it is being shared, and the rows before it have lost their bodies
			for _, taken := range rows[:i] {
				c.executor.InFlight.Leave(taken.ID)
			}
			return nil
		}
	}
	for _, r := range rows {
		rt.earmarked.remove(r.ID)
		rt.arrivals.polled(r.Record)
		r.Tenant = head.Tenant
		r.Weightless = true
	}
	latest := rows[len(rows)-1]
	latest.Weightless = false
	c.executor.AdmitFollower(latest)
	rt.load.enter(latest.Record, false)
	return rows
}

// latestRun collects the rows that directly follow a head, and have its topic and tenant.
type latestRun struct {
	rt     *route
	head   *engine.Row
	rows   []*engine.Row
	length int // up to the last row that has not expired; only that one keeps its body
}

func (l *latestRun) read(ctx context.Context) error {
	if headers, err := wire.DecodeHeaders(l.head.Headers); err != nil || expectsReply(headers) {
		return nil //nolint:nilerr // the attempt rejects a row with damaged headers
	}
	lease := l.head.Lease
	waiting, err := lease.Heads(ctx, storage.HeadQuery{Group: l.rt.Group, Subscriber: l.rt.Name, Keys: []string{l.head.Key}, Depth: maxLatestRun})
	if err != nil || len(waiting) == 0 || waiting[0].ID != l.head.ID { // an operator may have changed the head
		return err
	}
	waiting = waiting[1:]
	barrier := l.rt.group.rollout.Barrier(ctx, l.head, time.Now())
	mustWait := func(h storage.Head) bool {
		return h.DueIn > 0 || h.Living && h.Owner != lease.Number() || h.Seq > barrier
	}
	if end := slices.IndexFunc(waiting, mustWait); end >= 0 {
		waiting = waiting[:end]
	}
	for size := firstLatestPage; len(waiting) > 0; size = min(size*latestPageGrowth, maxLatestRun) {
		page := l.page(waiting, size)
		recs, err := lease.ReadHeads(ctx, page)
		if err != nil {
			return err
		}
		for _, h := range page {
			if !l.add(recs[h.ID]) {
				return nil
			}
		}
		waiting = waiting[len(page):]
	}
	return nil
}

// page returns up to size rows that fit into a worker's part of the memory, and at least one.
func (l *latestRun) page(waiting []storage.Head, size int) []storage.Head {
	free := l.rt.group.c.maxBytes / int64(l.rt.workers())
	for n, h := range waiting {
		if free -= int64(h.Bytes); n == size || n > 0 && free < 0 {
			return waiting[:n]
		}
	}
	return waiting
}

// add reports whether the key run may continue. rec is nil if the row has changed since it was listed.
func (l *latestRun) add(rec *storage.Record) (more bool) {
	if rec == nil || rec.Final || rec.Held() || l.suspects(rec) || rec.Topic != l.head.Topic {
		return false
	}
	headers, err := wire.DecodeHeaders(rec.Headers)
	if err != nil || l.rt.group.c.tenantIn(headers) != l.head.Tenant {
		return false
	}
	r := engine.NewFollower(l.head.Lease, rec)
	l.rows = append(l.rows, r)
	if l.rt.runner.HasExpired(r) {
		r.Body = nil
		return !expectsReply(headers)
	}
	if l.length > 0 {
		l.rows[l.length-1].Body = nil
	}
	l.length = len(l.rows)
	return !expectsReply(headers)
}

// suspects reports whether a row must run singly, so that a poison message becomes the head. One crash only
// means that the row's owner has ended, which must not keep a correction from replacing a failing head. The row
// that then runs is claimed, so a second crash counts against it.
func (l *latestRun) suspects(rec *storage.Record) bool {
	return rec.Takeovers > 1 || rec.Takeovers == 1 && l.head.Status != storage.Failed
}

func expectsReply(headers map[string]string) bool { return headers[transport.HeaderReplyTo] != "" }
