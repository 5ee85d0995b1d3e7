package simulation

import (
	"context"
	"fmt"
	"strconv"
	"strings"

	"github.com/capbus/gocap/cap"
	"github.com/capbus/gocap/storage"
	"github.com/capbus/gocap/transport"
)

// disturb records a disturbance that lasts until end is called.
func (w *world) disturb(kind disturbanceKind) (end func()) {
	d := &disturbance{period{w.now(), never}, kind}
	w.locked(func() { w.disturbances = append(w.disturbances, d) })
	return func() { w.locked(func() { d.end = w.now() }) }
}

func (w *world) recordSend(ctx context.Context, m *transport.Message) {
	w.mu.Lock()
	defer w.mu.Unlock()
	if m.Topic == resultTopic {
		index, err := strconv.Atoi(strings.TrimSpace(w.plaintext(ctx, m.ID, m.Body)))
		w.expectNoError("decode a result", err)
		w.deliveries[index].results[m.ID] = true
		w.checkResult(w.deliveries[index], m)
	} else if msg := w.messageOf(m); msg != nil {
		if pub := &w.publications[msg.number]; !pub.recordReplay(m) {
			pub.sends = append(pub.sends, w.now())
			pub.recordFirstSend(m)
		}
	}
}

// recordArrivals is called before rows are inserted, because any instance may start them at once.
func (w *world) recordArrivals(recs []*storage.Record) {
	w.mu.Lock()
	defer w.mu.Unlock()
	for _, r := range recs {
		w.checkReplayArrival(r)
		w.rows[r.ID] = &storage.Record{Subscriber: r.Subscriber, MessageID: r.MessageID}
		if d := w.deliveryOfRow(r); d != nil {
			d.rowIDs = append(d.rowIDs, r.ID)
		} else if m := w.byID[r.MessageID]; m != nil && r.Subscriber != auditPattern {
			w.publications[m.number].unmatched = true
		}
	}
}

func (p *process) recordOutcomes(outcomes []storage.Outcome) {
	p.mu.Lock()
	defer p.mu.Unlock()
	for _, o := range outcomes {
		keepsAttempts := o.Kind == storage.Retry && o.Error == "" && o.After == storage.HoldFor(true) // of a row that holds a place
		if r := p.rows[o.ID]; r != nil && !keepsAttempts {
			s := p.subscriptionNamed(r.Subscriber)
			p.outcomes[s] = append(p.outcomes[s], outcome{o, p.now(), p})
			p.tracef("instance %d: %s, message %s: outcome %d, attempt %d, %.100q", p.instance, r.Subscriber, r.MessageID, o.Kind, o.Attempt, o.Error)
		}
	}
}

// recordVisit is a hook rather than middleware, so that subscriptions without any are simulated too.
func (p *process) recordVisit(ctx context.Context, info cap.Info) (context.Context, func(error)) {
	p.mu.Lock()
	defer p.mu.Unlock()
	if p.dead.Load() {
		return ctx, nil
	}
	s, v := p.subscriptionNamed(info.Subscriber), &visit{period: period{p.now(), never}, process: p}
	p.visits[s] = append(p.visits[s], v)
	if d := p.deliveryOf(info); d != nil {
		d.visits = append(d.visits, v)
	}
	return ctx, func(err error) {
		p.locked(func() { v.end, v.failed = min(p.now(), p.ended), err != nil })
	}
}

func (p *process) recordCallback(ctx context.Context, info cap.FailedInfo) {
	p.mu.Lock()
	defer p.mu.Unlock()
	if p.postponing && cap.PostponeCallback(ctx) {
		return
	}
	if d := p.deliveryTo(p.subscriptionNamed(info.Subscriber), p.byID[info.Message.ID]); d != nil && !p.dead.Load() {
		d.callbacks++
	}
}

// beginCall returns nil in a killed process.
func (h *handler) beginCall(ctx context.Context, bodies []body, infos []cap.Info) *call {
	h.mu.Lock()
	defer h.mu.Unlock()
	if h.dead.Load() {
		return nil
	}
	c := &call{period: period{h.now(), never}, process: h.process}
	for i, b := range bodies {
		d := h.deliveryTo(h.sub, h.messages[b.Number])
		e := &entry{delivery: d, call: c, attempt: infos[i].Attempt, ordinal: len(d.entries) + 1}
		e.overtook = h.unfinishedPredecessor(ctx, e)
		c.entries, d.entries = append(c.entries, e), append(d.entries, e)
		if infos[i].MaxAttempts != h.sub.attempts {
			h.violateFor(d, miscounted, "its handler is told of %d attempts, and has %d", infos[i].MaxAttempts, h.sub.attempts)
		}
		h.checkContext(ctx, e, infos[i])
		h.checkNotTerminal(ctx, e)
		h.checkLatestWins(ctx, e)
	}
	h.checkBatchKeys(c)
	h.calls[h.sub] = append(h.calls[h.sub], c)
	return c
}

func (h *handler) endCall(c *call) {
	h.mu.Lock()
	defer h.mu.Unlock()
	c.end = min(h.now(), h.ended)
	h.tracef("%v: %v", h.sub, c)
}

func (c *call) String() string {
	var b strings.Builder
	fmt.Fprintf(&b, "the call on instance %d from %v to %v with", c.process.instance, c.start, c.end)
	for _, e := range c.entries {
		if fmt.Fprint(&b, " ", e.msg); !e.succeeded {
			b.WriteString("(failed)")
		}
	}
	return b.String()
}
