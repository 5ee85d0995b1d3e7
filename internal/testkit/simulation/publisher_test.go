package simulation

import (
	"context"
	"errors"
	"strconv"
	"strings"
	"time"

	"github.com/capbus/gocap/cap"
	"github.com/capbus/gocap/storage/memstore"
)

// draftTopic has no subscriber. Its messages precede others with the same key.
const draftTopic = "draft"

var errRollBack = errors.New("the application rolls back")

// publishAll commits the bursts one after another, which defines the order of each key.
func (w *world) publishAll(ctx context.Context) {
	turn := 0
	for _, b := range w.bursts {
		for w.sleepUntil(b.at); ; time.Sleep(300 * time.Millisecond) {
			var p *process
			var up bool
			turn++
			w.locked(func() {
				p = w.current[turn%w.instances]
				up = p.started && p.ended == never
			})
			if up && p.publish(ctx, b) {
				break
			}
			if w.now() > b.at+stuckAfter {
				w.violate(stuck, "cannot %v", b)
				return
			}
		}
	}
}

// publish reports whether the burst's transaction has ended as planned.
func (p *process) publish(ctx context.Context, b burst) (done bool) {
	begun := p.now()
	err := p.bus.InTx(ctx, func(ctx context.Context, tx cap.Tx) error {
		// The error of a commit does not tell whether it has taken effect.
		tx.(*memstore.Tx).OnEnd(func(committed bool) { done = committed })
		for _, m := range b.messages {
			if err := p.publishMessage(ctx, tx, m); err != nil {
				return err
			}
		}
		if b.rollsBack {
			return errRollBack
		}
		return nil
	})
	p.tracef("instance %d: %v: %v", p.instance, b, err)
	p.locked(func() {
		for _, m := range b.messages {
			pub := &p.publications[m.number]
			pub.committed, pub.due = done, begun+m.delay
		}
	})
	return done || errors.Is(err, errRollBack)
}

func (p *process) publishMessage(ctx context.Context, tx cap.Tx, m *message) error {
	payload := body{Number: m.number, Secret: secret + strings.Repeat(".", m.padding)}
	headers := map[string]string{numberHeader: strconv.Itoa(m.number), "token": secret}
	if p.tenantHeader {
		ctx = cap.ContextWithTenant(ctx, m.tenant)
	} else if m.tenant != "" {
		headers[tenantHeader] = m.tenant
	}
	if m.startsSaga() {
		_, err := p.sagaDefinition().StartWithHeaders(ctx, p.bus, tx, m.id(), payload, headers)
		return err
	}
	opts := []cap.PublishOption{cap.WithID(m.id())}
	if p.expectsReply(m) {
		opts = append(opts, cap.WithReplyTo(resultTopic))
	}
	for name, value := range headers {
		opts = append(opts, cap.WithHeader(name, value))
	}
	if m.key != "" {
		opts = append(opts, cap.WithKey(m.key))
		if p.optionalResults && m.number%5 == 0 {
			if err := p.bus.Publish(ctx, tx, draftTopic, nil, cap.WithBinaryKey([]byte(m.key)), cap.WithTombstone()); err != nil {
				return err
			}
		}
	}
	if p.lifetime > 0 && m.number%3 == 0 {
		opts = append(opts, cap.WithLifetime(p.lifetime))
		p.locked(func() { p.publications[m.number].expires = p.now() + m.delay + p.lifetime })
	}
	if m.delay > 0 {
		opts = append(opts, cap.WithDelay(m.delay))
	}
	if m.behavior == undecodable {
		return p.bus.Publish(ctx, tx, m.topic+m.topicSuffix, []string{secret}, opts...)
	}
	return p.bus.Publish(ctx, tx, m.topic+m.topicSuffix, payload, opts...)
}
