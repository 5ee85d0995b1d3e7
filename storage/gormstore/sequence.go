package gormstore

import (
	"context"
	"errors"
	"fmt"
	"slices"
	"sync/atomic"
	"time"

	"github.com/capbus/gocap/storage"
	"github.com/capbus/gocap/storage/gormstore/internal/dialect"
)

// sequenceTrust is how long rows with an ordering key are inserted without asking whether
// the database is still the same. Switching to another one takes longer.
const sequenceTrust = 100 * time.Millisecond

// sequence is what the store knows of the counter for seq in one table: nil before it has
// written there.
type sequence = atomic.Pointer[sequenceState]

type sequenceState struct {
	behind    bool
	identity  string    // with which it was not behind; empty if it must be examined
	confirmed time.Time // when it last had that identity
}

func (s *Store) sequence(b storage.Box) *sequence {
	if b == storage.Inbox {
		return &s.inboxSeq
	}
	return &s.outboxSeq
}

// alignSequence advances a counter that is behind, or says how to.
func (s *Store) alignSequence(ctx context.Context, b storage.Box) error {
	d, ok := s.d.(dialect.Sequencer)
	if !ok {
		return nil
	}
	state, begun := s.sequence(b), time.Now()
	identity, err := dialect.ReadAll[string](ctx, s.own, d.SequenceIdentity(b))
	if err != nil || len(identity) == 0 {
		return err
	}
	advance, err := d.SequenceBehind(ctx, s.database(), b)
	if advance != nil {
		state.Store(&sequenceState{behind: true})
		err = advance(ctx)
	}
	// A role that only publishes cannot examine the counter, and need not try again.
	if err == nil || advance == nil && s.d.IsDenied(err) {
		state.Store(&sequenceState{identity: identity[0], confirmed: begun})
	}
	return err
}

// checkSequences aligns the counters of the tables that this store writes.
func (s *Store) checkSequences(ctx context.Context) error {
	var errs []error
	for _, b := range []storage.Box{storage.Outbox, storage.Inbox} {
		if s.doubtSequence(ctx, b) {
			errs = append(errs, s.alignSequence(ctx, b))
		}
	}
	return errors.Join(errs...)
}

// doubtSequence reports, in at most one round trip, whether a counter in use must be examined.
func (s *Store) doubtSequence(ctx context.Context, b storage.Box) bool {
	d, ok := s.d.(dialect.Sequencer)
	known := s.sequence(b).Load()
	if !ok || known == nil {
		return false
	}
	intact, err := dialect.ReadAll[int](ctx, s.own, d.SequenceIntact(b, known.identity))
	return err != nil || len(intact) == 0
}

// watchSequence repairs the outbox's counter for processes that only publish, and may not.
func (m *member) watchSequence(ctx context.Context) {
	last := m.watched.Load()
	if m.box != storage.Outbox || time.Since(*last) < m.lease || !m.watched.CompareAndSwap(last, new(time.Now())) {
		return
	}
	_ = m.s.limited(ctx, func() error { // Check reports a failure
		if !m.s.doubtSequence(ctx, m.box) || ctx.Err() != nil {
			return nil
		}
		return m.s.repairSequence(ctx, m.box)
	})
}

// repairSequence advances the counter of seq if it is behind the rows, for a caller that holds a connection. It fails only
// if the counter is known to be behind.
func (s *Store) repairSequence(ctx context.Context, b storage.Box) error {
	err := s.background.run(ctx, task("align "+b.String()), func(ctx context.Context) error { return s.alignSequence(ctx, b) })
	if state := s.sequence(b).Load(); err == nil || state == nil || !state.behind {
		return nil
	}
	if errors.Is(err, ErrSchema) {
		return err
	}
	return fmt.Errorf("the sequence of the column seq is behind the rows, and has not been advanced yet: %w", err)
}

// guardOrder keeps new records from overtaking stored ones with their key, after a switch to a
// database whose counter is behind. Where old rows have expired, no collision would reveal that.
func (s *Store) guardOrder(ctx context.Context, tx storage.Execer, b storage.Box, recs []*storage.Record) error {
	d, ok := s.d.(dialect.Sequencer)
	if !ok || !slices.ContainsFunc(recs, func(r *storage.Record) bool { return r.Key != "" }) {
		return nil
	}
	if known, begun := s.sequence(b).Load(), time.Now(); known != nil && known.identity != "" {
		if begun.Sub(known.confirmed) < sequenceTrust {
			return nil
		}
		same, err := d.SameSequence(b, known.identity).Affected(ctx, tx)
		if same > 0 {
			s.sequence(b).CompareAndSwap(known, &sequenceState{identity: known.identity, confirmed: begun})
		}
		if same > 0 || err != nil {
			return err
		}
	}
	return s.repairSequence(ctx, b)
}

// afterCollision repairs the counter if it is the cause of an insert's error, which it explains.
func (s *Store) afterCollision(ctx context.Context, b storage.Box, err error) error {
	if d, ok := s.d.(dialect.Sequencer); !ok || !d.IsSeqTaken(err) {
		return err
	}
	if unrepaired := s.repairSequence(ctx, b); unrepaired != nil {
		return fmt.Errorf("%w; %w", err, unrepaired)
	}
	return fmt.Errorf("the sequence of the column seq was behind the rows, as after logical replication; repeat the transaction: %w", err)
}
