package consumer

import (
	"bytes"
	"context"
	"fmt"
	"log/slog"
	"time"

	"github.com/capbus/gocap/internal/backoff"
	"github.com/capbus/gocap/internal/engine"
	"github.com/capbus/gocap/internal/ids"
	"github.com/capbus/gocap/internal/wire"
	"github.com/capbus/gocap/storage"
	"github.com/capbus/gocap/transport"
)

// acceptTimeout bounds one insert into the inbox.
const acceptTimeout = 10 * time.Second

// maxRows is the most rows of one insert, unless BatchSize has more: a message has
// one for each subscription that takes it.
const maxRows = 2000

// deliver stores a batch in the inbox, acknowledges it and starts its handlers. It
// works in parts, so that the broker can send more meanwhile and each insert fits into
// acceptTimeout; a batch that always timed out would be redelivered forever.
func (g *group) deliver(ctx, work context.Context, batch []transport.Delivery) {
	g.received()
	for len(batch) > 0 {
		recs, n := g.records(batch)
		g.store(ctx, work, batch[:n], recs)
		batch = batch[n:]
	}
}

// store retries until the records are stored. The deliveries stay unacknowledged
// meanwhile, which stops the broker from sending more.
func (g *group) store(ctx, work context.Context, batch []transport.Delivery, recs []*storage.Record) {
	if !g.waitCapacity(ctx) {
		g.releaseUnstored(batch)
		return
	}
	stored := 0
	for {
		part := recs[:g.together(recs)]
		recs = recs[len(part):]
		s, ok := g.storePart(ctx, work, part)
		if !ok {
			g.releaseUnstored(batch)
			return
		}
		if stored += len(s.fresh); len(recs) > 0 {
			g.admitFresh(s)
			continue
		}
		g.ack(ctx, batch)
		g.c.cfg.Trace.stored(ctx, g.c.cfg.Log, g.name, len(batch), stored)
		g.admitFresh(s)
		return
	}
}

// together returns how many of the first records fit into one insert.
func (g *group) together(recs []*storage.Record) int {
	var bytes int64
	for n, rec := range recs {
		if bytes += engine.Size(rec); n >= max(maxRows, g.c.cfg.BatchSize) || n > 0 && bytes > engine.MaxPollBytes {
			return n
		}
	}
	return len(recs)
}

// storedPart is what one insert has stored.
type storedPart struct {
	lease *engine.Lease
	held  []storage.ID // added to the in-flight set before the insert
	fresh []*storage.Record
}

// storePart stores records. ok is false if ctx ended first.
func (g *group) storePart(ctx, work context.Context, recs []*storage.Record) (s storedPart, ok bool) {
	s.held = make([]storage.ID, 0, len(recs))
	for _, rec := range recs {
		if !inOrder(rec) { // those are found by a poll
			s.held = append(s.held, rec.ID)
		}
	}
	inFlight := &g.c.executor.InFlight
	inFlight.Hold(s.held...) // before the insert: a poll must not start them too
	if s.lease, s.fresh = g.accept(ctx, work, recs); s.lease == nil {
		inFlight.Leave(s.held...)
		return s, false
	}
	return s, true
}

// redeliveryWait is how long a delivery whose acknowledgement failed counts as
// pending while its receiver stays connected.
const redeliveryWait = 5 * time.Minute

func (g *group) ack(ctx context.Context, batch []transport.Delivery) {
	var failed error
	g.acking.Begin()
	defer func() { g.acking.End(failed, redeliveryWait) }()
	for _, d := range batch {
		if failed = d.Ack(); failed != nil { // delivered again, and dropped as known
			g.c.cfg.Log.Warn(ctx, "delivery not acked", g.name, slog.String("group", g.name),
				slog.String("msg_id", ids.Short(d.Message().ID)), slog.Any("err", failed))
		}
	}
}

// acceptRetry is the longest wait between two inserts of the same records.
const acceptRetry = 500 * time.Millisecond

// accept inserts the records. The lease is nil if ctx ended first.
func (g *group) accept(ctx, work context.Context, recs []*storage.Record) (*engine.Lease, []*storage.Record) {
	wait := backoff.Backoff{Min: 50 * time.Millisecond, Max: acceptRetry}
	for {
		t, err := g.c.cfg.Renewer.Wait(ctx)
		if err != nil {
			return nil, nil
		}
		if fresh, err := g.acceptOnce(work, t, recs); err == nil {
			return t, fresh
		}
		if !wait.Sleep(ctx) {
			return nil, nil
		}
	}
}

func (g *group) acceptOnce(ctx context.Context, t *engine.Lease, recs []*storage.Record) (fresh []*storage.Record, err error) {
	ctx, cancel := context.WithTimeout(ctx, acceptTimeout)
	defer cancel()
	g.storing.Begin()
	defer func() { g.storing.End(err, acceptRetry) }()
	if fresh, err = t.Accept(ctx, recs...); err != nil {
		g.c.cfg.Log.Warn(ctx, "messages not stored, receiving paused", g.name, slog.String("group", g.name), slog.Any("err", err))
		return nil, err
	}
	return fresh, nil
}

// admitFresh starts the inserted rows, and removes duplicates and unmatched rows from
// the in-flight set.
func (g *group) admitFresh(s storedPart) {
	mine := make(map[storage.ID]bool, len(s.fresh))
	for _, rec := range s.fresh {
		switch {
		case inOrder(rec):
		case rec.Fault != "":
			rec.Final, rec.Status, rec.LastError = true, storage.Failed, rec.Fault
			mine[rec.ID] = rec.FaultCallback
		default:
			mine[rec.ID] = rec.Subscriber != ""
		}
	}
	for _, id := range s.held {
		if !mine[id] {
			g.c.executor.InFlight.Leave(id)
		}
	}
	admitted := make([]*storage.Record, 0, len(s.fresh))
	for _, rec := range s.fresh {
		if mine[rec.ID] {
			admitted = append(admitted, rec)
		}
	}
	g.addFresh(admitted)
	g.c.executor.Admit(s.lease, true, admitted...)
	g.c.pollKeys(s.fresh)
}

// records builds one record per delivery and matching subscription, or an unmatched
// one. It stops after n deliveries, on reaching BatchSize, engine.MaxPollBytes or
// maxRows.
func (g *group) records(batch []transport.Delivery) (recs []*storage.Record, n int) {
	var bytes int64
	for _, d := range batch {
		m := d.Message()
		base := g.record(m)
		matched := false
		for _, rt := range g.routes {
			if base.Fault == "" && transport.Match(rt.Topic, base.Topic) {
				matched = true
				bytes += engine.Size(base)
				recs = append(recs, rt.record(base, m.Headers[transport.HeaderKey]))
			}
		}
		if !matched {
			recs = append(recs, base)
			bytes += engine.Size(base)
		}
		if n++; n >= max(1, g.c.cfg.BatchSize) || bytes > engine.MaxPollBytes || len(recs) >= maxRows {
			break
		}
	}
	return recs, n
}

// record is the mapping from what arrived to a row of the inbox. A message
// without an id gets a fresh one: its redelivery cannot be recognised.
func (g *group) record(m *transport.Message) *storage.Record {
	rec := &storage.Record{
		ID: ids.New(), Version: g.c.cfg.Version, Group: g.name,
		Topic: m.Topic, MessageID: ids.Short(m.ID), Headers: wire.EncodeHeaders(m.Headers), Body: m.Body,
	}
	if rec.MessageID == "" {
		rec.MessageID = storage.ID(ids.New()).String()
	}
	err := checkHeaders(m.Headers)
	if bad := transport.CheckTopic(m.Topic); bad != nil {
		rec.Topic, err = "", bad
	}
	if err != nil {
		rec.Fault = "message cannot be handled: " + err.Error()
		rec.FaultExpires = g.c.cfg.Policy.KeepFailed
		rec.FaultCallback = g.c.cfg.Policy.OweCallback
	}
	return rec
}

// maxHeaderBytes protects against transports without a limit, because headers are
// decoded for every attempt.
const maxHeaderBytes = 1 << 20

func checkHeaders(h map[string]string) error {
	if n := wire.Size(h); n > maxHeaderBytes {
		return fmt.Errorf("its headers have %d bytes, names and values together; at most %d are handled", n, maxHeaderBytes)
	}
	return nil
}

// record is the row of one subscription; key is what the message was ordered by.
func (rt *route) record(base *storage.Record, key string) *storage.Record {
	rec := *base
	rec.ID, rec.Subscriber = ids.New(), rt.Name
	if rt.Ordered {
		rec.Key = ids.Short(key)
	}
	return &rec
}

// message is the mapping from a row of the inbox to what a handler gets. The body
// is a copy: middleware may change it in place, and the row is for later attempts
// and, as it came, for other subscriptions.
func message(rec *storage.Record) *transport.Message {
	h, err := wire.DecodeHeaders(rec.Headers)
	if err != nil {
		h = map[string]string{} // written by us; the body still can be handled
	}
	return &transport.Message{ID: rec.MessageID, Topic: rec.Topic, Headers: h, Body: bytes.Clone(rec.Body)}
}

// releaseUnstored returns deliveries when the receiver ends. An ordered group leaves
// that to the broker, because a nack would move them behind later messages.
func (g *group) releaseUnstored(batch []transport.Delivery) {
	if g.source.Ordered {
		return
	}
	for _, d := range batch {
		_ = d.Nack(0)
	}
}
