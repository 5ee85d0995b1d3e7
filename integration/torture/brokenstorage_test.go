package torture

import (
	"context"
	"crypto/rand"
	"errors"
	"sync"
	"time"

	"gorm.io/gorm"

	"github.com/capbus/gocap/internal/testkit/faultstore"
	"github.com/capbus/gocap/storage"
)

// brokenStorage has the hooks that remove one safeguard from a storage.
type brokenStorage struct {
	inner storage.Storage
	db    *gorm.DB
	how   string

	mu     sync.Mutex
	joined map[storage.Box]storage.Member // for twoHands
}

func breakStorage(c *child, inner storage.Storage) storage.Storage {
	b := &brokenStorage{inner: inner, db: sqlOf(c.shop), how: c.Broken, joined: map[storage.Box]storage.Member{}}
	hooks := faultstore.Hooks{Accept: b.accept, TakeOver: b.takeOver, Settle: b.settle}
	switch b.how {
	case publishOutside:
		hooks.AppendBound = func(ctx context.Context, _ storage.Writer, recs []*storage.Record) error {
			return b.appendAlone(ctx, recs)
		}
	case noKeys, noDelays:
		hooks.AppendBound = func(ctx context.Context, w storage.Writer, recs []*storage.Record) error {
			for _, r := range recs {
				b.strip(r)
			}
			return w.Append(ctx, recs...)
		}
	case answerApart:
		hooks.Append = func(ctx context.Context, _ storage.Tx, recs []*storage.Record) error { return b.appendAlone(ctx, recs) }
	case settleAnyhow:
		hooks.Begin = func(ctx context.Context) (storage.Tx, error) { return inner.Begin(context.WithoutCancel(ctx)) }
		hooks.SettleTx = settleWithoutOwnership
	case settleApart:
		hooks.SettleTx, hooks.Commit = deferSettle, commitThenSettle
	case cancelSaid:
		hooks.Change = func(_ context.Context, _ storage.Action, f storage.Filter) ([]storage.ID, error) { return f.IDs, nil }
	case noHeartbeat:
		hooks.Beat = func(context.Context, faultstore.Member) error { return nil }
	case twoHands:
		hooks.Join = b.joinOnce
	}
	return faultstore.Wrap(inner, hooks)
}

func (b *brokenStorage) strip(r *storage.Record) {
	if b.how == noKeys {
		r.Key = ""
	}
	if b.how == noDelays {
		r.Delay, r.DueAt = 0, time.Time{}
	}
}

// appendAlone publishes in a transaction of its own.
func (b *brokenStorage) appendAlone(ctx context.Context, recs []*storage.Record) error {
	tx, err := b.inner.Begin(ctx)
	if err != nil {
		return err
	}
	defer tx.Rollback() // after a commit it does nothing
	return errors.Join(tx.Append(ctx, recs...), tx.Commit())
}

func settleWithoutOwnership(ctx context.Context, tx storage.Tx, m storage.Member, o storage.Outcome) error {
	err := tx.Settle(context.WithoutCancel(ctx), m, o)
	if errors.Is(err, storage.ErrLost) {
		return nil
	}
	return err
}

// settleKey is the key in txValues of the call that deferSettle has postponed.
type settleKey struct{}

func deferSettle(ctx context.Context, tx storage.Tx, m storage.Member, o storage.Outcome) error {
	txValues(tx).Store(settleKey{}, func() error {
		_, err := m.Settle(ctx, o)
		return err
	})
	return nil
}

// commitThenSettle commits the effect before the success of its message.
func commitThenSettle(tx storage.Tx) error {
	settle, ok := txValues(tx).Load(settleKey{})
	if err := tx.Commit(); err != nil || !ok {
		return err
	}
	time.Sleep(30 * time.Millisecond) // a kill comes in between
	return settle.(func() error)()
}

// joinOnce gives every caller the same member of a table.
func (b *brokenStorage) joinOnce(ctx context.Context, in storage.Instance) (storage.Member, error) {
	b.mu.Lock()
	defer b.mu.Unlock()
	if m := b.joined[in.Box]; m != nil {
		return m, nil
	}
	m, err := b.inner.Join(ctx, in)
	if err == nil {
		b.joined[in.Box] = m
	}
	return m, err
}

func (b *brokenStorage) accept(ctx context.Context, m faultstore.Member, recs []*storage.Record) ([]*storage.Record, error) {
	for _, r := range recs {
		b.strip(r)
		if b.how == noDedupe {
			r.MessageID = rand.Text()
		}
	}
	return m.Accept(ctx, recs...)
}

func (b *brokenStorage) takeOver(ctx context.Context, m faultstore.Member, q storage.Query) ([]*storage.Record, error) {
	switch {
	case b.how == noTakeover:
		return nil, nil
	case b.how == takeFromLiving && len(q.IDs) == 0:
		// Whoever has a due row which was not begun a moment ago: nobody is asked
		// whether its owner lives.
		table := "cap_" + m.Instance.Box.String()
		err := b.db.WithContext(ctx).Exec(`UPDATE `+table+` SET owner = NULL WHERE owner <> ? AND ordering_key IS NULL AND due_at < clock_timestamp()`, m.Number()).Error
		if err != nil {
			return nil, err
		}
	}
	return m.TakeOver(ctx, q)
}

func (b *brokenStorage) settle(ctx context.Context, m faultstore.Member, outcomes []storage.Outcome) ([]storage.ID, error) {
	kept := outcomes[:0:0]
	for i := range outcomes {
		o := &outcomes[i]
		switch {
		case b.how == failuresForgot && o.Kind == storage.Retry:
			o.Attempt--
		case b.how == failureIsDone && o.Kind == storage.Retry:
			o.Kind, o.After = storage.Succeed, 48*time.Hour
		case b.how == keptShort && o.Kind == storage.Succeed:
			o.After = time.Minute
		case b.how == callbackForgot && o.Kind == storage.CallbackDone:
			continue
		case b.how == callbackUnowed:
			o.Callback = false
		}
		kept = append(kept, *o)
	}
	outcomes = kept
	lost, err := m.Settle(ctx, outcomes...)
	if b.how != settleAnyhow || err != nil {
		return lost, err
	}
	table := "cap_" + m.Instance.Box.String()
	for _, id := range lost {
		err = errors.Join(err, b.db.WithContext(ctx).Exec(`UPDATE `+table+` SET status = ?, due_at = NULL,
			expires_at = clock_timestamp() + interval '1 hour' WHERE id = ?`, storage.Succeeded, id.String()).Error)
	}
	return nil, err
}
