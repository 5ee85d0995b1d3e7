package processor_test

import (
	"context"
	"errors"
	"strconv"
	"testing"
	"testing/synctest"
	"time"

	"github.com/capbus/gocap/internal/engine"
	"github.com/capbus/gocap/processor"
	"github.com/capbus/gocap/storage"
	"github.com/capbus/gocap/storage/memstore"
)

// manyQueues is an inbox with 200 ordered subscriptions. It counts the calls that read it.
type manyQueues struct {
	storage.Member

	order                  *processor.Order
	lanes                  []processor.KeyLane
	polls, reads, admitted int
	largestRead            int
	failures               int           // of the next polls
	perRow                 time.Duration // how long the link needs for an owned row
}

type manyQueuesStorage struct {
	storage.Storage

	member *manyQueues
}

func (s manyQueuesStorage) Join(ctx context.Context, in storage.Instance) (_ storage.Member, err error) {
	s.member.Member, err = s.Storage.Join(ctx, in)
	return s.member, err
}

func (m *manyQueues) LoadHeads(ctx context.Context, queries []storage.HeadQuery, _ int) (heads [][]storage.Head, _ []*storage.Record, err error) {
	m.polls++
	if m.polls <= m.failures {
		return nil, nil, errors.New("connection lost")
	}
	for _, q := range queries {
		found, failed := m.Heads(ctx, q)
		heads, err = append(heads, found), errors.Join(err, failed)
	}
	return heads, nil, err
}

func (m *manyQueues) Due(ctx context.Context, q storage.Query) ([]*storage.Record, time.Duration, error) {
	m.reads, m.largestRead = m.reads+1, max(m.largestRead, len(q.IDs))
	select {
	case <-time.After(time.Duration(len(q.IDs)) * m.perRow):
		return m.Member.Due(ctx, q)
	case <-ctx.Done():
		return nil, 0, ctx.Err()
	}
}

func (m *manyQueues) TakeOver(ctx context.Context, q storage.Query) ([]*storage.Record, error) {
	m.reads++
	return m.Member.TakeOver(ctx, q)
}

func (m *manyQueues) KeyRoom() []processor.KeyLane {
	time.Sleep(time.Millisecond) // until the test has made all its requests
	return append([]processor.KeyLane(nil), m.lanes...)
}

func (m *manyQueues) Admit(_ *engine.Lease, recs []*storage.Record) { m.admitted += len(recs) }

func (m *manyQueues) KeysFreed() <-chan struct{} { return nil }

// startManyQueues returns after the first scan. No other follows within a test.
func startManyQueues(t *testing.T) *manyQueues {
	t.Helper()
	m, s := &manyQueues{}, &tables{t: t, log: &lines{}}
	for i := range 200 {
		m.lanes = append(m.lanes, processor.KeyLane{Group: "g" + strconv.Itoa(i%20), Subscriber: "s" + strconv.Itoa(i), Limit: 100})
	}
	renewer := engine.NewRenewer(manyQueuesStorage{memstore.New(memstore.Config{}), m}, storage.Instance{Box: storage.Inbox, Version: "v1", Lease: lease}, quietLog(s.log).Log)
	if err := renewer.Join(t.Context()); err != nil {
		t.Fatal(err)
	}
	m.order = processor.NewOrder(processor.OrderConfig{
		Renewer: renewer, InFlight: &engine.InFlight{}, Taker: m, Log: quietLog(s.log), PollInterval: time.Hour, BatchSize: 500, MaxBytes: 100 << 10,
	})
	s.background(renewer.Run)
	s.background(m.order.Run)
	time.Sleep(time.Second)
	synctest.Wait()
	return m
}

// receive stores a row of the same key for each subscription, and waits until all are admitted. Half of them are unowned.
func (m *manyQueues) receive(t *testing.T, bytes int) {
	t.Helper()
	m.polls = 0
	for i, l := range m.lanes {
		rec := record("t", m.Number())
		rec.Group, rec.Subscriber, rec.MessageID, rec.Key, rec.Shared, rec.Body = l.Group, l.Subscriber, "m", "k", i%2 == 0, make([]byte, bytes)
		if _, err := m.Accept(t.Context(), rec); err != nil {
			t.Fatal(err)
		}
		m.order.Ask(l.Group, l.Subscriber, rec.Key)
	}
	time.Sleep(time.Second + time.Duration(len(m.lanes))*m.perRow)
	synctest.Wait()
	if m.admitted != len(m.lanes) {
		t.Errorf("%d of %d rows were admitted", m.admitted, len(m.lanes))
	}
}

func TestSubscriptionsShareTheStatementsOfAPoll(t *testing.T) {
	t.Parallel()
	synctest.Test(t, func(t *testing.T) {
		m := startManyQueues(t)
		if m.polls != 13 {
			t.Errorf("a scan took %d polls, want one for 16 subscriptions", m.polls)
		}
		m.receive(t, 1)
		if m.polls != 1 || m.reads != 2 {
			t.Errorf("%d polls and %d reads, want one poll, one read of the owned rows and one takeover", m.polls, m.reads)
		}
	})
}

func TestPollOfManySubscriptionsKeepsTheByteLimit(t *testing.T) {
	t.Parallel()
	synctest.Test(t, func(t *testing.T) {
		m := startManyQueues(t)
		m.receive(t, 20<<10)
		if m.largestRead > 5 {
			t.Errorf("one statement read %d rows of 20 KiB, with a limit of 100 KiB", m.largestRead)
		}
	})
}

func TestFailedPollIsRepeatedForEverySubscription(t *testing.T) {
	t.Parallel()
	synctest.Test(t, func(t *testing.T) {
		m := startManyQueues(t)
		m.failures = 1
		m.receive(t, 1)
		if m.polls != 2 {
			t.Errorf("%d polls, want 2", m.polls)
		}
	})
}

func TestSubscriptionsArePolledSeparatelyAfterATimeout(t *testing.T) {
	t.Parallel()
	synctest.Test(t, func(t *testing.T) {
		m := startManyQueues(t)
		m.perRow = time.Second
		m.receive(t, 1)
		m.polls = 0
		for _, l := range m.lanes {
			m.order.Ask(l.Group, l.Subscriber, "other")
		}
		time.Sleep(time.Second)
		synctest.Wait()
		if m.polls != 1 {
			t.Errorf("%d polls long after the timeout, want 1", m.polls)
		}
	})
}
