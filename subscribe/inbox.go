package subscribe

import (
	"bytes"
	"context"
	"fmt"
	"log/slog"
	"time"

	"github.com/capbus/gocap/internal/backoff"
	"github.com/capbus/gocap/internal/ids"
	"github.com/capbus/gocap/internal/rows"
	"github.com/capbus/gocap/internal/wire"
	"github.com/capbus/gocap/storage"
	"github.com/capbus/gocap/transport"
)

// acceptTimeout bounds one insert into the inbox.
const acceptTimeout = 10 * time.Second

// maxRows is the most rows of one insert, unless BatchSize has more: a message has
// one for each subscription that takes it.
const maxRows = 2000

// deliver stores a batch in the inbox, acks it, and starts its handlers. It goes in
// parts of BatchSize, so that the broker sends more while the last is being stored,
// and of no more than a database can be relied on to take within acceptTimeout: the
// broker would send the same window again and again, and none of it would ever be
// stored.
func (g *group) deliver(ctx, work context.Context, batch []transport.Delivery) {
	g.received()
	for len(batch) > 0 {
		recs, n := g.records(batch)
		g.store(ctx, work, batch[:n], recs)
		batch = batch[n:]
	}
}

// store stores the records of deliveries. While the inbox cannot take them the
// deliveries stay unanswered, so the broker sends no more; when ctx ends before,
// they go back.
func (g *group) store(ctx, work context.Context, batch []transport.Delivery, recs []*storage.Record) {
	if !g.waitRoom(ctx) {
		g.giveBackUnstored(batch)
		return
	}
	stored := 0
	for {
		part := recs[:g.together(recs)]
		recs = recs[len(part):]
		s, ok := g.storePart(ctx, work, part)
		if !ok {
			g.giveBackUnstored(batch)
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

// together is how many of the first records go into one insert: all, unless they
// are one message of very many subscriptions, or a large one of many.
func (g *group) together(recs []*storage.Record) int {
	var bytes int64
	for n, rec := range recs {
		if bytes += rows.Size(rec); n >= max(maxRows, g.c.cfg.BatchSize) || n > 0 && bytes > rows.MaxLookBytes {
			return n
		}
	}
	return len(recs)
}

// storedPart is what one insert has stored.
type storedPart struct {
	tenure *rows.Tenure
	held   []storage.ID // put into the hand before it
	fresh  []*storage.Record
}

// storePart stores records; not ok: ctx has ended before it could.
func (g *group) storePart(ctx, work context.Context, recs []*storage.Record) (s storedPart, ok bool) {
	s.held = make([]storage.ID, 0, len(recs))
	for _, rec := range recs {
		if !inOrder(rec) { // those are found by a look
			s.held = append(s.held, rec.ID)
		}
	}
	hand := &g.c.desk.Hand
	hand.Hold(s.held...) // before the insert: a look must not start them too
	if s.tenure, s.fresh = g.accept(ctx, work, recs); s.tenure == nil {
		hand.Leave(s.held...)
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

// accept inserts the records; a nil tenure: ctx has ended before it could.
func (g *group) accept(ctx, work context.Context, recs []*storage.Record) (*rows.Tenure, []*storage.Record) {
	wait := backoff.Backoff{Min: 50 * time.Millisecond, Max: acceptRetry}
	for {
		t, err := g.c.cfg.Keeper.Wait(ctx)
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

func (g *group) acceptOnce(ctx context.Context, t *rows.Tenure, recs []*storage.Record) (fresh []*storage.Record, err error) {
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

// admitFresh starts the rows that the insert created. The others are known
// already, or wait for a subscription: they leave the hand.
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
			g.c.desk.Hand.Leave(id)
		}
	}
	admitted := make([]*storage.Record, 0, len(s.fresh))
	for _, rec := range s.fresh {
		if mine[rec.ID] {
			admitted = append(admitted, rec)
		}
	}
	g.addFresh(admitted)
	g.c.desk.Admit(s.tenure, true, admitted...)
	g.c.ask(s.fresh)
}

// records makes one record for each delivery and matching subscription, or one
// for nobody, of the first n deliveries: at most BatchSize, and those that end
// with the one that makes the sum of headers and bodies exceed rows.MaxLookBytes,
// or the rows maxRows.
func (g *group) records(batch []transport.Delivery) (recs []*storage.Record, n int) {
	var bytes int64
	for _, d := range batch {
		m := d.Message()
		base := g.record(m)
		matched := false
		for _, rt := range g.routes {
			if base.Fault == "" && transport.Match(rt.topic, base.Topic) {
				matched = true
				bytes += rows.Size(base)
				recs = append(recs, rt.record(base, m.Headers[transport.HeaderKey]))
			}
		}
		if !matched {
			recs = append(recs, base)
			bytes += rows.Size(base)
		}
		if n++; n >= max(1, g.c.cfg.BatchSize) || bytes > rows.MaxLookBytes || len(recs) >= maxRows {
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

// maxHeaderBytes is much more than any broker takes. Where nobody bounds them, a
// million headers would be read anew for each attempt of each subscription.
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
	rec.ID, rec.Subscriber = ids.New(), rt.name
	if rt.ordered {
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

// giveBackUnstored returns deliveries early, as the receiver ends: what has no answer is
// delivered again anyhow. An order is kept only so: what is nacked comes again behind
// what the receiver has already, on a quorum queue also to the next one.
func (g *group) giveBackUnstored(batch []transport.Delivery) {
	if g.source.Ordered {
		return
	}
	for _, d := range batch {
		_ = d.Nack(0)
	}
}
