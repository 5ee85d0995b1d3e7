package main

import (
	"context"
	"errors"
	"strings"
	"testing"

	"github.com/gogf/gf/v2/database/gdb"

	"github.com/capbus/gocap/cap"
	"github.com/capbus/gocap/cap/captest"
	"github.com/capbus/gocap/examples/frameworks/internal/servicetest"
	"github.com/capbus/gocap/subscribe"
)

//nolint:paralleltest // GoFrame's drivers are global
func TestReadingTableFieldsBeginsNoTransaction(t *testing.T) {
	db := servicetest.NewDatabase(t, "sqlite")
	var orm gdb.DB
	bus, _ := db.StartBus(subscribe.To("run", func(ctx context.Context, _ int) error {
		if _, err := orm.TableFields(ctx, "receipts"); err != nil {
			return err
		}
		// SQLite has one writer, so this fails if the handler's transaction has begun.
		_, err := orm.Exec(cap.ContextWithTx(ctx, cap.NoTx), "INSERT INTO receipts VALUES ('d1')")
		return err
	}, subscribe.FailedRetryCount(1)))
	servicetest.Must(t, register(&smallDriver{}, bus, db.Store))
	orm, err := gdb.New(gdb.ConfigNode{Type: "gocap"})
	servicetest.Must(t, err)
	servicetest.Must(t, bus.Publish(t.Context(), cap.NoTx, "run", 0))
	captest.Drain(t, bus)
	db.Want(1, "SELECT count(*) FROM receipts")
}

//nolint:paralleltest // GoFrame's drivers are global
func TestMaxOpenIsLogged(t *testing.T) {
	db := servicetest.NewDatabase(t, "sqlite")
	bus, output := db.StartBus()
	servicetest.Must(t, register(&smallDriver{}, bus, db.Store))
	limited, err := gdb.New(gdb.ConfigNode{Type: "gocap", MaxOpenConnCount: 4})
	servicetest.Must(t, err)
	servicetest.Must(t, bus.JoinTx(t.Context(), func(ctx context.Context, _ cap.Tx) error {
		_, err := limited.Exec(ctx, "INSERT INTO receipts VALUES ('d1')")
		return err
	}))
	if !strings.Contains(output.String(), "GoFrame's maxOpen") {
		t.Errorf("the log has no warning:\n%s", output)
	}
}

//nolint:paralleltest // GoFrame's drivers are global
func TestMessagesFollowTheTransactionOfADAO(t *testing.T) {
	servicetest.MessagesFollow(t, func(t *testing.T, db *servicetest.Database, bus *cap.Bus) servicetest.Transact {
		t.Helper()
		servicetest.Must(t, register(&smallDriver{}, bus, db.Store))
		orm, err := gdb.New(gdb.ConfigNode{Type: "gocap"})
		servicetest.Must(t, err)
		return func(ctx context.Context, statement string, then func(context.Context) error) error {
			return orm.Model("receipts").Ctx(ctx).Transaction(ctx, func(ctx context.Context, _ gdb.TX) error {
				_, err := orm.Exec(ctx, statement)
				return errors.Join(err, then(ctx))
			})
		}
	})
}
