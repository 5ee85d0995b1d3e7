package servicetest

import (
	"context"
	"errors"
	"testing"

	"github.com/capbus/gocap/cap"
	"github.com/capbus/gocap/subscribe"
)

// Transact runs a statement, and then a function, in a framework's own transaction.
type Transact func(ctx context.Context, statement string, then func(context.Context) error) error

// MessagesFollow checks that messages commit and roll back with a framework's own transaction.
func MessagesFollow(t *testing.T, setUp func(*testing.T, *Database, *cap.Bus) Transact) {
	t.Helper()
	for _, kind := range []string{"sqlite", "mariadb"} {
		t.Run(kind, func(t *testing.T) {
			db := NewDatabase(t, kind)
			bus, _ := db.StartBus(subscribe.To("done", func(context.Context, int) error { return nil }))
			messagesFollow(t, db, bus, setUp(t, db, bus))
		})
	}
}

func messagesFollow(t *testing.T, db *Database, bus *cap.Bus, transact Transact) {
	t.Helper()
	const insert = "INSERT INTO receipts VALUES ('d1')"
	refused := errors.New("refused")
	useCase := func(ctx context.Context) error {
		return bus.JoinTx(ctx, func(ctx context.Context, _ cap.Tx) error { return bus.Publish(ctx, nil, "done", 0) })
	}
	failThenSucceed := func(ctx context.Context) error {
		err := transact(ctx, insert, func(ctx context.Context) error {
			Must(t, useCase(ctx))
			return refused
		})
		if !errors.Is(err, refused) {
			t.Errorf("got %v, want the function's error", err)
		}
		return transact(ctx, insert, useCase)
	}
	want := func(rows, messages int) {
		t.Helper()
		db.Want(rows, "SELECT count(*) FROM receipts")
		db.Want(messages, "SELECT count(*) FROM cap_published")
	}
	Must(t, failThenSucceed(t.Context()))
	want(1, 1)
	Must(t, bus.JoinTx(t.Context(), func(ctx context.Context, _ cap.Tx) error { return failThenSucceed(ctx) }))
	want(2, 2)
	Must(t, transact(t.Context(), insert, failThenSucceed))
	want(4, 3)
}
