package gormstore

import (
	"context"
	"math"

	"github.com/capbus/gocap/storage"
	"github.com/capbus/gocap/storage/gormstore/internal/dialect"
)

// Relabel implements storage.Member, in one transaction.
func (m *member) Relabel(ctx context.Context, labels ...storage.Label) error {
	defer m.bounds.reset() // a row can arrive before the head of its new key
	return m.failedIf("relabel rows of", m.s.inTx(ctx, func(ctx context.Context, tx dialect.Conn) error {
		return dialect.Batches(labels, dialect.MaxRows, func(part []storage.Label) error { return m.relabel(ctx, tx, part) })
	}))
}

// move is a locked row with its new label.
type move struct {
	storage.Label

	messageID string
}

func (m *member) relabel(ctx context.Context, tx dialect.Conn, labels []storage.Label) error {
	f := storage.Filter{Box: storage.Inbox, Unfinished: true}
	byID := make(map[storage.ID]storage.Label, len(labels))
	for _, label := range labels {
		f.IDs = append(f.IDs, label.ID)
		byID[label.ID] = label
	}
	rows, err := m.s.lockRows(ctx, tx, f)
	if err != nil {
		return err
	}
	moves := map[storage.InboxScope][]move{}
	for _, r := range rows {
		if r.Owner == m.owner {
			to := storage.InboxScope{Version: r.Version, Group: r.Group, Subscriber: byID[r.ID].Subscriber, Topic: r.Topic}
			moves[to] = append(moves[to], move{byID[r.ID], r.MessageID})
		}
	}
	for to, list := range moves {
		if err := m.s.moveRows(ctx, tx, to, list); err != nil {
			return err
		}
	}
	return nil
}

// moveRows moves locked rows into one scope, and deletes those whose message is there.
func (s *Store) moveRows(ctx context.Context, tx dialect.Conn, to storage.InboxScope, moves []move) error {
	holders, err := s.lockHolders(ctx, tx, to, moves)
	if err != nil {
		return err
	}
	var kept []storage.Label
	var duplicates []storage.ID
	for _, mv := range moves {
		if holder, taken := holders[mv.messageID]; taken && holder != mv.ID {
			duplicates = append(duplicates, mv.ID)
			continue
		}
		holders[mv.messageID] = mv.ID
		kept = append(kept, mv.Label)
	}
	if len(duplicates) > 0 {
		o := s.operatorSQL(storage.Inbox)
		err = o.Change(ctx, tx, "", duplicates, o.IDIn(duplicates), dialect.IDSet{})
	}
	if err == nil && len(kept) > 0 {
		_, err = s.operatorSQL(storage.Inbox).Relabel(kept).Exec(ctx, tx)
	}
	return err
}

// lockHolders returns the rows that have these messages in a scope, by message id. Without their locks, two
// members that move two rows of a message in opposite directions would each delete their own.
func (s *Store) lockHolders(ctx context.Context, tx dialect.Conn, in storage.InboxScope, moves []move) (map[string]storage.ID, error) {
	messageIDs := make([]string, len(moves))
	for i, mv := range moves {
		messageIDs[i] = mv.messageID
	}
	found, err := dialect.ReadAll[string](ctx, tx, s.operatorSQL(storage.Inbox).Received(in, messageIDs))
	if err != nil {
		return nil, err
	}
	holders := make(map[string]storage.ID, len(moves))
	for _, messageID := range found {
		f := storage.Filter{Box: storage.Inbox, Subscriber: in.Subscriber, MessageID: messageID}
		v := dialect.View{Filter: f, Source: dialect.InMessages, Keys: []dialect.MessageScope{dialect.MessageScope(in)}, High: math.MaxInt64, Window: 1, Limit: 1}
		var rows []*storage.Row
		if _, _, err = s.scanWindow(ctx, tx, v, &rows); err == nil && len(rows) > 0 {
			f.IDs = []storage.ID{rows[0].ID}
			rows, err = s.lockRows(ctx, tx, f)
		}
		if err != nil {
			return nil, err
		}
		if len(rows) > 0 {
			holders[messageID] = rows[0].ID
		}
	}
	return holders, nil
}
