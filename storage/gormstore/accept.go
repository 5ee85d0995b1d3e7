package gormstore

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"slices"
	"time"

	"github.com/capbus/gocap/internal/message/ids"
	"github.com/capbus/gocap/storage"
	"github.com/capbus/gocap/storage/gormstore/internal/dialect"
	"github.com/capbus/gocap/storage/internal/control"
)

// refusedExpires is the default retention of a rejected record, which stays until an operator acts.
const refusedExpires = 100 * 365 * 24 * time.Hour

// Accept implements storage.Member. A record that the database rejects is stored as
// failed, so that it does not block the others. If that fails too, the error wraps
// storage.ErrUnstorable.
func (m *member) Accept(ctx context.Context, recs ...*storage.Record) ([]*storage.Record, error) {
	if len(recs) == 0 {
		return nil, nil
	}
	if err := m.s.guardOrder(ctx, m.s.own, storage.Inbox, recs); err != nil {
		return nil, m.failed("insert into", err)
	}
	if err := m.s.learnTenantColumn(ctx, recs); err != nil {
		return nil, m.failed("insert into", err)
	}
	var inserted dialect.IDSet
	err := m.s.inOne(ctx, m.s.batchLen(recs) == len(recs) && !slices.ContainsFunc(recs, control.HeldOnArrival), func(ctx context.Context, tx dialect.Conn) error {
		inserted = make(dialect.IDSet, len(recs))
		return m.s.afterCollision(ctx, storage.Inbox, m.insertAll(ctx, tx, recs, inserted))
	})
	if err == nil && len(inserted) == 0 {
		err = m.flushDuplicates(ctx)
	}
	if err != nil {
		return nil, m.failed("insert into", err)
	}
	return among(recs, inserted), nil
}

func (m *member) insertAll(ctx context.Context, tx dialect.Conn, recs []*storage.Record, inserted dialect.IDSet) error {
	recs, due, err := m.s.sortForInsert(ctx, tx, recs)
	if err != nil {
		return err
	}
	return m.s.inBatches(recs, func(part []*storage.Record) error {
		return m.insert(ctx, tx, part, due, inserted)
	})
}

// insert bisects a rejected batch to find the bad record.
func (m *member) insert(ctx context.Context, tx dialect.Conn, recs []*storage.Record, due dueTimes, inserted dialect.IDSet) error {
	rows := make([]dialect.InboxRow, len(recs))
	for i, r := range recs {
		rows[i] = m.inboxRow(r)
		rows[i].DueFrom = due.from
		rows[i].DueAfter = due.after[r]
	}
	err := m.s.recoverable(ctx, tx, func() error { return m.s.insertRows(ctx, tx, rows, inserted) })
	switch {
	case err == nil:
		return m.holdFaults(ctx, tx, recs, inserted)
	case !m.s.d.IsBadData(err):
		return err
	case len(recs) > 1:
		if err := m.s.shareStartTime(ctx, tx, &due); err != nil {
			return err
		}
		half := len(recs) / 2
		if err := m.insert(ctx, tx, recs[:half], due, inserted); err != nil {
			return err
		}
		return m.insert(ctx, tx, recs[half:], due, inserted)
	case recs[0].Fault != "":
		return fmt.Errorf("%w: message %q: %w", storage.ErrUnstorable, rows[0].ShortID, err)
	}
	return m.refuse(ctx, tx, *recs[0], fmt.Errorf("the database refused the row: %w", err), inserted)
}

// holdFaults completes the insert of the records that arrive as held.
func (m *member) holdFaults(ctx context.Context, tx dialect.Conn, recs []*storage.Record, inserted dialect.IDSet) error {
	var outcomes []storage.Outcome
	for _, r := range recs {
		if control.HeldOnArrival(r) && inserted[r.ID] {
			outcomes = append(outcomes, storage.Outcome{ID: r.ID, Kind: storage.Retry, After: storage.HoldFor(r.FaultCallback), Error: r.Fault})
		}
	}
	if len(outcomes) == 0 {
		return nil
	}
	_, err := m.s.settleIn(ctx, tx, dialect.Completion{Box: m.box, Owner: m.owner}, outcomes)
	return err
}

// refuse inserts a record as failed, for the given reason, with all its content.
func (m *member) refuse(ctx context.Context, tx dialect.Conn, refused storage.Record, why error, inserted dialect.IDSet) error {
	refused.Fault = why.Error()
	refused.FaultCallback = true
	if refused.FaultExpires <= 0 {
		refused.FaultExpires = refusedExpires
	}
	if err := m.insert(ctx, tx, []*storage.Record{&refused}, dueTimes{}, inserted); err != nil {
		return errors.Join(why, err)
	}
	// It must not be handled. Due returns it for its failure callback.
	delete(inserted, refused.ID)
	return nil
}

func (m *member) inboxRow(r *storage.Record) dialect.InboxRow {
	row := dialect.InboxRow{
		Record: r, RowVersion: m.version, ShortID: ids.Short(r.MessageID), RowTenant: m.s.storedTenant(r),
		Member: m.owner, RowOwner: m.owner, RowStatus: storage.Scheduled, Due: true, Keep: -1,
	}
	if control.HeldOnArrival(r) {
		return row
	}
	if r.Subscriber == "" || r.Shared {
		row.RowOwner = 0
	}
	if r.Fault != "" {
		row.RowStatus = storage.Failed
		row.Keep = dialect.MicrosUp(r.FaultExpires)
		row.RowError = storage.CleanError(r.Fault)
		row.RowOwner = m.owner
		if !r.FaultCallback {
			row.RowOwner = 0
			row.Due = false
		}
	}
	return row
}

// among returns the records whose id is in the set, in their order.
func among(recs []*storage.Record, set dialect.IDSet) []*storage.Record {
	var out []*storage.Record
	for _, r := range recs {
		if set[r.ID] {
			out = append(out, r)
		}
	}
	return out
}

// Unmatched implements storage.Member.
func (m *member) Unmatched(ctx context.Context, groups []string, after int64, limit int) ([]*storage.Record, error) {
	r := dialect.Reader{Next: -1}
	for _, g := range groups {
		err := m.fetch(ctx, &r, m.s.d.Unmatched(m.version, g, after, max(limit, 1)))
		if err != nil {
			return nil, m.failed("fetch unmatched rows of", err)
		}
	}
	slices.SortFunc(r.Records, func(a, b *storage.Record) int { return cmp.Compare(a.Position.Seq, b.Position.Seq) })
	return r.Records[:min(len(r.Records), max(limit, 1))], nil
}

// Split implements storage.Member.
func (m *member) Split(ctx context.Context, row *storage.Record, into ...*storage.Record) ([]*storage.Record, error) {
	if len(into) == 0 {
		return nil, m.failed("replace an unmatched row in", errors.New("no replacement records"))
	}
	if err := m.s.learnTenantColumn(ctx, into); err != nil {
		return nil, m.failed("replace an unmatched row in", err)
	}
	defer m.bounds.reset() // these rows can commit after later ones of their keys
	inserted := make(dialect.IDSet, len(into))
	err := m.s.inTx(ctx, func(ctx context.Context, tx dialect.Conn) error {
		clear(inserted)
		n, err := m.s.d.RemoveUnmatched(m.version, row.ID).Affected(ctx, tx)
		if err != nil || n == 0 {
			return err
		}
		return m.insertAll(ctx, tx, into, inserted)
	})
	if err != nil {
		return nil, m.failed("replace an unmatched row in", err)
	}
	return among(into, inserted), nil
}

// Supersede implements storage.Member.
func (m *member) Supersede(ctx context.Context, failed storage.ID, rec *storage.Record) (bool, error) {
	const doing = "replace a failed row in"
	recs := []*storage.Record{rec}
	if err := m.s.guardOrder(ctx, m.s.own, storage.Inbox, recs); err != nil {
		return false, m.failed(doing, err)
	}
	if err := m.s.learnTenantColumn(ctx, recs); err != nil {
		return false, m.failed(doing, err)
	}
	defer m.bounds.reset() // the row can commit after later ones of its key
	inserted := dialect.IDSet{}
	err := m.s.inTx(ctx, func(ctx context.Context, tx dialect.Conn) error {
		clear(inserted)
		deleted := dialect.IDSet{}
		o := m.s.operatorSQL(storage.Inbox)
		if err := o.Change(ctx, tx, "", []storage.ID{failed}, o.Supersedable(failed, rec), deleted); err != nil || !deleted[failed] {
			return err
		}
		return m.insertAll(ctx, tx, recs, inserted)
	})
	if err != nil {
		return false, m.failed(doing, err)
	}
	return inserted[rec.ID], nil
}
