package gormstore

import (
	"context"
	"database/sql"
	"slices"
	"sync"

	"github.com/capbus/gocap/storage"
	"github.com/capbus/gocap/storage/gormstore/internal/dialect"
	"github.com/capbus/gocap/storage/internal/takeover"
)

// TakeOver implements storage.Member. Rows that are requested by id are usually unowned, so it
// tries to take them without reading them first.
func (m *member) TakeOver(ctx context.Context, q storage.Query) ([]*storage.Record, error) {
	if takeover.OnlyUnowned(m.box, q) {
		return m.takeUnowned(ctx, q)
	}
	d, ok := m.s.d.(dialect.UnownedTaker)
	if !ok || len(q.IDs) == 0 {
		return m.findAndTake(ctx, q)
	}
	var r dialect.Reader
	err := m.s.inOne(ctx, len(q.IDs) <= dialect.MaxRows, func(ctx context.Context, tx dialect.Conn) error {
		r = dialect.Reader{Next: -1}
		return dialect.Batches(q.IDs, dialect.MaxRows, func(part []storage.ID) error {
			return d.TakeUnowned(dialect.Scope{Box: m.box, Version: m.version, Owner: m.owner}, part).Into(ctx, tx, &r)
		})
	})
	if err != nil {
		return nil, m.failed("take over rows of", err)
	}
	taken := r.Records
	if q.IDs = notAmong(q.IDs, taken); len(q.IDs) > 0 {
		more, err := m.findAndTake(ctx, q)
		if err != nil {
			return nil, err // as after a lost reply, a poll finds the rows that are owned now
		}
		taken = append(taken, more...)
	}
	sortByPosition(taken)
	return taken, nil
}

// notAmong returns the ids that none of the records has.
func notAmong(ids []storage.ID, recs []*storage.Record) []storage.ID {
	found := make(dialect.IDSet, len(recs))
	for _, rec := range recs {
		found[rec.ID] = true
	}
	return slices.DeleteFunc(slices.Clone(ids), func(id storage.ID) bool { return found[id] })
}

// findAndTake only reads if there is nothing to take. Otherwise one transaction finds the
// candidates again, and checks their owners' leases after that.
func (m *member) findAndTake(ctx context.Context, q storage.Query) ([]*storage.Record, error) {
	if len(q.IDs) == 0 {
		if err := checkQueues(m.box, q.Lanes); err != nil {
			return nil, m.failed("take over rows of", err)
		}
	}
	var locks takeover.Locks
	if q.Locked = q.Locked && len(q.IDs) == 0; q.Locked {
		held, err := m.hold(ctx, q.Lanes)
		if q, locks = takeover.Holding(q, held); err != nil || len(q.Lanes) == 0 {
			return nil, m.failedIf("take over rows of", err)
		}
	}
	m.watchSequence(ctx)
	found, expired, err := m.preview(ctx, q, locks)
	if err != nil || len(found) == 0 && !expired {
		return nil, m.failedIf("take over rows of", err)
	}
	var taken []*storage.Record
	if len(q.IDs) > 0 && slices.Equal(ownersOf(found), []int64{0}) { // there is no lease to check
		err = m.s.inOne(ctx, len(found) <= dialect.MaxRows, func(ctx context.Context, tx dialect.Conn) error {
			r := dialect.Reader{Next: -1}
			err := m.take(ctx, tx, &r, q, 0, false, found)
			taken = r.Records
			return err
		})
	} else {
		err = m.s.inTx(ctx, func(ctx context.Context, tx dialect.Conn) (err error) {
			taken, err = m.takeOver(ctx, tx, q)
			return err
		})
	}
	if err != nil {
		return nil, m.failed("take over rows of", err)
	}
	sortByPosition(taken)
	return taken, nil
}

func (m *member) failedIf(what string, err error) error {
	if err == nil {
		return nil
	}
	return m.failed(what, err)
}

// preview ends the instances whose leases have expired. If there are none, it reads
// candidates, which are complete only for a query by id.
func (m *member) preview(ctx context.Context, q storage.Query, locks takeover.Locks) (found []takeover.Candidate, expired bool, err error) {
	err = m.s.retryNested(ctx, func(ctx context.Context) error {
		dead, err := m.s.expiredLeases(ctx, m.s.reads, m.owner)
		if err != nil {
			return err
		}
		if len(dead) > 0 {
			expired = true
			return m.s.declareDead(ctx, dead)
		}
		found, err = m.candidates(ctx, m.s.reads, q, locks, true)
		return err
	})
	return found, expired, err
}

func (m *member) takeOver(ctx context.Context, tx dialect.Conn, q storage.Query) ([]*storage.Record, error) {
	if _, err := m.s.d.WriteLock().Affected(ctx, tx); err != nil {
		return nil, err
	}
	var locks takeover.Locks
	if q.Locked {
		names := make([]string, len(q.Lanes))
		for i, l := range q.Lanes {
			names[i] = m.lockName(l)
		}
		left, err := m.locks(ctx, tx, names)
		if q, locks = takeover.Holding(q, m.held(q.Lanes, left)); err != nil || len(q.Lanes) == 0 {
			return nil, err
		}
	}
	r := dialect.Reader{Next: -1}
	for range takeover.Rounds {
		found, err := m.candidates(ctx, tx, q, locks, false)
		if err != nil {
			return nil, err
		}
		before := len(r.Records)
		if err := m.takeAll(ctx, tx, &r, q, found); err != nil {
			return nil, err
		}
		if len(q.IDs) > 0 || q.Stale > 0 {
			break
		}
		if q = takeover.Remainder(q, found, r.Records[before:]); len(q.Lanes) == 0 {
			break
		}
	}
	return r.Records, nil
}

// takeAll takes the candidates whose owner is not live.
func (m *member) takeAll(ctx context.Context, tx dialect.Conn, r *dialect.Reader, q storage.Query, found []takeover.Candidate) error {
	owners := ownersOf(found)
	endings, err := m.s.endings(ctx, tx, slices.DeleteFunc(slices.Clone(owners), func(owner int64) bool { return owner == 0 }))
	if err != nil {
		return err
	}
	for _, owner := range owners {
		if e := endings[owner]; !e.live {
			if err := m.take(ctx, tx, r, q, owner, e.died, found); err != nil {
				return err
			}
		}
	}
	return nil
}

// candidates finds rows without a live owner, up to the query's limits. With some, it
// may stop at the first.
func (m *member) candidates(ctx context.Context, db dialect.Querier, q storage.Query, locks takeover.Locks, some bool) ([]takeover.Candidate, error) {
	var found []takeover.Candidate
	if len(q.IDs) > 0 {
		err := dialect.Batches(unique(q.IDs), dialect.MaxRows, func(part []storage.ID) error {
			return readCandidates(ctx, db, &found, m.s.d.CandidatesByID(m.box, m.version, part))
		})
		return found, err
	}
	if len(q.Lanes) == 0 {
		return nil, nil
	}
	if q.Stale == 0 {
		return m.fromCursors(ctx, db, q, locks, some)
	}
	pairs, err := m.findOrphans(ctx, db, q)
	if err != nil {
		return nil, err
	}
	if dialect.EverySubscriber(m.box, q) {
		if pairs, err = m.withSubscribers(ctx, db, q, pairs); err != nil {
			return nil, err
		}
		if found, err = m.staleHeads(ctx, db, q); err != nil {
			return nil, err
		}
	}
	err = m.walk(ctx, db, &found, q, pairs)
	return takeover.WithinLimits(found, q), err
}

// walk reads the due rows of each pair, up to its queue's limit.
func (m *member) walk(ctx context.Context, db dialect.Querier, found *[]takeover.Candidate, q storage.Query, pairs []dialect.QueueOwner) error {
	return dialect.Batches(pairs, dialect.MaxQueues, func(part []dialect.QueueOwner) error {
		return readCandidates(ctx, db, found, m.s.d.Candidates(m.box, m.version, q, part))
	})
}

// take makes the candidates of one owner this member's.
func (m *member) take(
	ctx context.Context, tx dialect.Conn, r *dialect.Reader, q storage.Query, owner int64, died bool, found []takeover.Candidate,
) error {
	var keys []int64
	for _, c := range found {
		if c.Owner == owner {
			keys = append(keys, c.Seq)
		}
	}
	slices.Sort(keys)
	return dialect.Batches(keys, dialect.MaxRows, func(part []int64) error {
		return m.s.d.Take(ctx, tx, r, dialect.Takeover{
			Box: m.box, To: m.owner, From: owner, Died: died, Seqs: part, MustBeDue: len(q.IDs) == 0,
		})
	})
}

func ownersOf(found []takeover.Candidate) []int64 {
	var owners []int64
	for _, c := range found {
		if !slices.Contains(owners, c.Owner) {
			owners = append(owners, c.Owner)
		}
	}
	return owners
}

// findOrphans finds the queues, and owners in them, with something to take.
func (m *member) findOrphans(ctx context.Context, db dialect.Querier, q storage.Query) ([]dialect.QueueOwner, error) {
	var pairs []dialect.QueueOwner
	first := 0
	err := dialect.Batches(q.Lanes, dialect.MaxQueues, func(part []storage.Lane) error {
		queues := storage.Query{Lanes: part, Stale: q.Stale}
		err := m.s.d.FindOrphans(ctx, db, m.box, m.version, queues, func(queue int, owner int64) {
			if queue != dialect.NoQueue {
				pairs = append(pairs, dialect.QueueOwner{Lane: first + queue, Owner: owner, Subscriber: part[queue].Subscriber})
			}
		})
		first += len(part)
		return err
	})
	return pairs, err
}

// withSubscribers expands each pair to the group's subscribers that no live member
// serves.
func (m *member) withSubscribers(ctx context.Context, db dialect.Querier, q storage.Query, pairs []dialect.QueueOwner) ([]dialect.QueueOwner, error) {
	var out []dialect.QueueOwner
	// It takes a statement for each member and group, and a backlog usually has only spared subscriptions.
	readServed := sync.OnceValues(func() (map[subscription]bool, error) { return m.served(ctx, db, q) })
	for _, p := range pairs {
		group := q.Lanes[p.Lane].Group
		names, err := m.s.d.Subscribers(ctx, db, m.version, group, p.Owner)
		if err != nil {
			return nil, err
		}
		for _, p.Subscriber = range names {
			if slices.Contains(q.Spared, storage.SubscriptionName{Group: group, Subscriber: p.Subscriber}) {
				continue
			}
			served, err := readServed()
			if err != nil {
				return nil, err
			}
			busy := served[subscription{group, p.Subscriber}]
			if !busy && p.Subscriber != "" {
				if busy, err = m.keysServed(ctx, db, group, p.Subscriber); err != nil {
					return nil, err
				}
			}
			if !busy {
				out = append(out, p)
			}
		}
	}
	return out, nil
}

type subscription struct{ group, subscriber string }

// served finds the subscriptions that another live member works on: it owns
// unfinished rows of them, without a key.
func (m *member) served(ctx context.Context, db dialect.Querier, q storage.Query) (map[subscription]bool, error) {
	numbers, err := dialect.ReadAll[int64](ctx, db, m.s.d.OtherOwners(m.box, m.version, m.owner))
	if err != nil {
		return nil, err
	}
	found := map[subscription]bool{}
	for _, number := range numbers {
		for _, queue := range q.Lanes {
			names, err := m.s.d.Subscribers(ctx, db, m.version, queue.Group, number)
			if err != nil {
				return nil, err
			}
			for _, name := range names {
				found[subscription{queue.Group, name}] = name != ""
			}
		}
	}
	return found, nil
}

func readCandidates(ctx context.Context, db dialect.Querier, into *[]takeover.Candidate, q dialect.Query) error {
	return q.Each(ctx, db, func(rows *sql.Rows) error {
		var c takeover.Candidate
		err := rows.Scan(&c.Lane, &c.Seq, &c.Owner, &c.Due, &c.Bytes)
		*into = append(*into, c)
		return err
	})
}
