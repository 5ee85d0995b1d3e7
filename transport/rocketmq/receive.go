package rocketmq

import (
	"cmp"
	"context"
	"errors"
	"slices"
	"sync"
	"sync/atomic"

	"github.com/capbus/gocap/transport"
	"github.com/capbus/gocap/transport/internal/broker"
)

// prefetchedPulls lets the inbox store full batches, although a broker returns only 32 messages for a pull.
const prefetchedPulls = 16

// member is the state of one Receive call. It has a session for each broker, and that has a reader for
// each queue of its share.
type member struct {
	*Transport

	src     transport.Source
	group   *group
	id      string
	topics  []string // all RocketMQ topics that it reads
	routed  []string // those that it reads for a route
	byRoute map[Route]string

	pulled     chan []*record
	lastReader atomic.Int64
	sessions   map[string]*session // by broker
	running    sync.WaitGroup
}

// Receive implements transport.Transport. A broker that is down does not hold up the others.
func (t *Transport) Receive(ctx context.Context, src transport.Source, deliver func(context.Context, []transport.Delivery)) error {
	broker.KeepsKeys(src)
	err := t.declare(ctx, src)
	if err == nil {
		id, release := t.receivers.Take(src.Group)
		defer release()
		m := &member{
			Transport: t, src: src, group: t.group(src), topics: t.readTopics(src), routed: t.routedTopics(src.Topics...),
			byRoute: map[Route]string{}, pulled: make(chan []*record, prefetchedPulls), sessions: map[string]*session{},
		}
		m.id = memberID(id, m.topics)
		for topic, route := range t.cfg.Routes {
			m.byRoute[route] = topic
		}
		err = classify(m.run(ctx, deliver))
	}
	if ctx.Err() != nil {
		return nil
	}
	return err
}

func (m *member) run(ctx context.Context, deliver func(context.Context, []transport.Delivery)) error {
	defer func() { // after the last acknowledgement, which the sessions commit
		for _, s := range m.sessions {
			s.stop()
		}
		m.running.Wait()
	}()
	if err := m.followBrokers(ctx); err != nil {
		return err
	}
	return broker.Receiver[*record]{
		Fetch: m.fetch, Decode: m.decode, Ack: acknowledge, Maintain: m.refresh, MaintainInterval: m.cfg.RefreshInterval,
		Skip:      func(r *record) bool { return r.unwanted },
		Log:       func(r *record) string { return r.reader.id },
		Partition: func(r *record) string { return r.reader.partition },
		Release:   func(ctx context.Context, _ []*record) { m.recordLengths(ctx) },
	}.Run(ctx, m.src, deliver)
}

// fetch waits for the records of one reader, and adds those that others have ready.
func (m *member) fetch(ctx context.Context, limit int) (records []*record, _ error) {
	select {
	case records = <-m.pulled:
	case <-ctx.Done():
		return nil, ctx.Err()
	}
	for ready := true; ready && len(records) < limit; {
		select {
		case more := <-m.pulled:
			records = append(records, more...)
		default:
			ready = false
		}
	}
	err := m.filter(ctx, records)
	return slices.DeleteFunc(records, func(r *record) bool { return r.reader.outdated }), err
}

func acknowledge(_ context.Context, records []*record) error {
	for _, r := range records {
		r.reader.acked.Store(r.Offset + 1)
	}
	return nil
}

// refresh returns an error if no broker can be read.
func (m *member) refresh(ctx context.Context) error {
	if err := cmp.Or(m.usable(), m.followBrokers(ctx)); err != nil {
		return err
	}
	if err := m.group.patterns.sync(ctx, m.interestOf(m.src)); needsOperator(err) {
		return err
	}
	var errs []error
	for _, s := range m.sessions {
		errs = append(errs, s.failure())
	}
	return anySucceeded(errs)
}

// followBrokers starts and stops sessions, so that each available broker of the topics has one.
func (m *member) followBrokers(ctx context.Context) error {
	var names []string
	var failure error
	for _, topic := range m.sourceTopics(m.src) {
		found, err := m.require(ctx, topic)
		failure = cmp.Or(failure, err)
		for _, b := range found.brokers {
			if b.ReadQueues > 0 {
				names = append(names, b.Name)
			}
		}
	}
	if len(names) == 0 || needsOperator(failure) {
		return cmp.Or(failure, errors.New("the group's topics have no readable queue"))
	}
	for name, s := range m.sessions {
		if !slices.Contains(names, name) { // Audit reports it
			s.stop()
			delete(m.sessions, name)
		}
	}
	for _, name := range names {
		if m.sessions[name] == nil {
			lifetime, stop := context.WithCancel(context.WithoutCancel(ctx))
			s := &session{member: m, broker: name, stop: stop}
			m.sessions[name] = s
			m.running.Go(func() { s.run(lifetime) })
		}
	}
	return nil
}
