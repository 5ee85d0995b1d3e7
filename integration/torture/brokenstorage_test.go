package torture

import (
	"context"
	"crypto/rand"
	"errors"
	"sync"
	"time"

	"github.com/capbus/gocap/storage"
)

// brokenStorage lacks one safeguard.
type brokenStorage struct {
	*watchedStorage

	how string

	mu     sync.Mutex
	joined map[storage.Box]storage.Member // twoHands
}

func breakStorage(w *watchedStorage) storage.Storage {
	return &brokenStorage{watchedStorage: w, how: w.c.Broken, joined: map[storage.Box]storage.Member{}}
}

func (b *brokenStorage) Bind(tx any) (storage.Writer, error) {
	w, err := b.watchedStorage.Bind(tx)
	if err != nil {
		return nil, err
	}
	switch b.how {
	case publishOutside:
		return writer(b.appendAlone), nil
	case noKeys, noDelays:
		return writer(func(ctx context.Context, recs ...*storage.Record) error {
			for _, r := range recs {
				b.strip(r)
			}
			return w.Append(ctx, recs...)
		}), nil
	}
	return w, nil
}

type writer func(ctx context.Context, recs ...*storage.Record) error

func (w writer) Append(ctx context.Context, recs ...*storage.Record) error { return w(ctx, recs...) }

func (b *brokenStorage) strip(r *storage.Record) {
	if b.how == noKeys {
		r.Key = ""
	}
	if b.how == noDelays {
		r.Delay, r.DueAt = 0, time.Time{}
	}
}

func (b *brokenStorage) appendAlone(ctx context.Context, recs ...*storage.Record) error {
	tx, err := b.Store.Begin(ctx)
	if err != nil {
		return err
	}
	defer tx.Rollback() // after a commit it does nothing
	return errors.Join(tx.Append(ctx, recs...), tx.Commit())
}

func (b *brokenStorage) Begin(ctx context.Context) (storage.Tx, error) {
	if b.how == settleAnyhow {
		ctx = context.WithoutCancel(ctx)
	}
	tx, err := b.watchedStorage.Begin(ctx)
	if err != nil {
		return nil, err
	}
	switch b.how {
	case settleAnyhow:
		return &anyhowTx{tx}, nil
	case settleApart:
		return &apartTx{Tx: tx}, nil
	case answerApart:
		return &answerTx{tx, b}, nil
	}
	return tx, nil
}

func (b *brokenStorage) Change(ctx context.Context, a storage.Action, f storage.Filter) ([]storage.ID, error) {
	if b.how == cancelSaid {
		return f.IDs, nil
	}
	return b.watchedStorage.Change(ctx, a, f)
}

// anyhowTx does not mind who has the row.
type anyhowTx struct{ storage.Tx }

func (t *anyhowTx) Settle(ctx context.Context, m storage.Member, o storage.Outcome) error {
	err := t.Tx.Settle(context.WithoutCancel(ctx), m.(*brokenMember).Member, o)
	if errors.Is(err, storage.ErrLost) {
		return nil
	}
	return err
}

// answerTx publishes in a transaction of its own.
type answerTx struct {
	storage.Tx

	b *brokenStorage
}

func (t *answerTx) Append(ctx context.Context, recs ...*storage.Record) error {
	return t.b.appendAlone(ctx, recs...)
}

// apartTx commits the effect before the success of its message.
type apartTx struct {
	storage.Tx

	after func() error
}

func (t *apartTx) Settle(ctx context.Context, m storage.Member, o storage.Outcome) error {
	t.after = func() error {
		_, err := m.Settle(ctx, o)
		return err
	}
	return nil
}

func (t *apartTx) Commit() error {
	if err := t.Tx.Commit(); err != nil || t.after == nil {
		return err
	}
	time.Sleep(30 * time.Millisecond) // a kill comes in between
	return t.after()
}

func (b *brokenStorage) Join(ctx context.Context, in storage.Instance) (storage.Member, error) {
	b.mu.Lock()
	defer b.mu.Unlock()
	if m := b.joined[in.Box]; m != nil && b.how == twoHands {
		return m, nil
	}
	m, err := b.watchedStorage.Join(ctx, in)
	if err != nil {
		return nil, err
	}
	switch b.how {
	case settleAnyhow, noDedupe, failuresForgot, noHeartbeat, noTakeover, noKeys, takeFromLiving, failureIsDone, keptShort, callbackForgot, callbackUnowed:
		m = &brokenMember{Member: m, b: b, in: in}
	}
	b.joined[in.Box] = m
	return m, nil
}

type brokenMember struct {
	storage.Member

	b  *brokenStorage
	in storage.Instance
}

func (m *brokenMember) Beat(ctx context.Context) error {
	if m.b.how == noHeartbeat {
		return nil
	}
	return m.Member.Beat(ctx)
}

func (m *brokenMember) Accept(ctx context.Context, recs ...*storage.Record) ([]*storage.Record, error) {
	for _, r := range recs {
		m.b.strip(r)
		if m.b.how == noDedupe {
			r.MessageID = rand.Text()
		}
	}
	return m.Member.Accept(ctx, recs...)
}

func (m *brokenMember) TakeOver(ctx context.Context, q storage.Query) ([]*storage.Record, error) {
	switch {
	case m.b.how == noTakeover:
		return nil, nil
	case m.b.how == takeFromLiving && len(q.IDs) == 0:
		// Whoever has a due row which was not begun a moment ago: nobody is asked
		// whether its owner lives.
		table := "cap_" + m.in.Box.String()
		err := m.b.Store.DB().WithContext(ctx).Exec(`UPDATE `+table+` SET owner = NULL WHERE owner <> ? AND ordering_key IS NULL AND due_at < clock_timestamp()`, m.Number()).Error
		if err != nil {
			return nil, err
		}
	}
	return m.Member.TakeOver(ctx, q)
}

func (m *brokenMember) Settle(ctx context.Context, outcomes ...storage.Outcome) ([]storage.ID, error) {
	kept := outcomes[:0:0]
	for i := range outcomes {
		o := &outcomes[i]
		switch {
		case m.b.how == failuresForgot && o.Kind == storage.Retry:
			o.Attempt--
		case m.b.how == failureIsDone && o.Kind == storage.Retry:
			o.Kind, o.After = storage.Succeed, 48*time.Hour
		case m.b.how == keptShort && o.Kind == storage.Succeed:
			o.After = time.Minute
		case m.b.how == callbackForgot && o.Kind == storage.CallbackDone:
			continue
		case m.b.how == callbackUnowed:
			o.Callback = false
		}
		kept = append(kept, *o)
	}
	outcomes = kept
	lost, err := m.Member.Settle(ctx, outcomes...)
	if m.b.how != settleAnyhow || err != nil {
		return lost, err
	}
	table := "cap_" + m.in.Box.String()
	for _, id := range lost {
		err = errors.Join(err, m.b.Store.DB().WithContext(ctx).Exec(`UPDATE `+table+` SET status = ?, due_at = NULL,
			expires_at = clock_timestamp() + interval '1 hour' WHERE id = ?`, storage.Succeeded, id.String()).Error)
	}
	return nil, err
}
