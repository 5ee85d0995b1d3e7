package gormstore

import (
	"context"

	"github.com/capbus/gocap/storage"
	"github.com/capbus/gocap/storage/gormstore/internal/dialect"
	"github.com/capbus/gocap/storage/internal/takeover"
)

// takeUnowned takes the due rows of the outbox that have no owner. It makes one statement if there is none.
func (m *member) takeUnowned(ctx context.Context, q storage.Query) ([]*storage.Record, error) {
	if err := checkQueues(m.box, q.Lanes); err != nil {
		return nil, m.failed("take over rows of", err)
	}
	var r dialect.Reader
	if err := m.takeUnownedInto(ctx, &r, q); err != nil {
		return nil, m.failed("take over rows of", err)
	}
	sortByPosition(r.Records)
	return r.Records, nil
}

func (m *member) takeUnownedInto(ctx context.Context, r *dialect.Reader, q storage.Query) error {
	if d, ok := m.s.d.(dialect.UnownedTaker); ok {
		take := d.TakeFirstUnowned(dialect.Scope{Box: m.box, Version: m.version, Owner: m.owner}, q.Lanes[0].Limit, q.MaxBytes)
		const singleStatement = true
		return m.s.inOne(ctx, singleStatement, func(ctx context.Context, tx dialect.Conn) error {
			*r = dialect.Reader{Next: -1}
			return take.Into(ctx, tx, r)
		})
	}
	var found []takeover.Candidate
	err := m.s.retryNested(ctx, func(ctx context.Context) error {
		found = nil
		if err := m.walk(ctx, m.s.reads, &found, q, []dialect.QueueOwner{{}}); err != nil || len(found) == 0 {
			return err
		}
		_, err := m.s.expiredLeases(ctx, m.s.reads, m.owner) // it fails if the member's own lease has expired
		return err
	})
	if err != nil || len(found) == 0 {
		return err
	}
	found = takeover.WithinLimits(found, q)
	return m.s.inTx(ctx, func(ctx context.Context, tx dialect.Conn) error {
		*r = dialect.Reader{Next: -1}
		if _, err := m.s.d.WriteLock().Affected(ctx, tx); err != nil {
			return err
		}
		return m.takeAll(ctx, tx, r, q, found)
	})
}
