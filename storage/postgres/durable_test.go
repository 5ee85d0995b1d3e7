package postgres_test

import (
	"context"
	"testing"
	"time"

	"gorm.io/gorm"

	"github.com/capbus/gocap/storage"
	"github.com/capbus/gocap/storage/internal/sqltest"
	"github.com/capbus/gocap/storage/postgres"
)

func TestWritesMakeOnlyTheirTransactionSynchronous(t *testing.T) {
	t.Parallel()
	for _, c := range []struct {
		session   string
		allowLoss bool
		want      string
	}{
		{"off", false, "on"}, {"off", true, "off"}, {"local", false, "local"}, {"remote_apply", false, "remote_apply"},
	} {
		s := newStore(t, postgres.Config{AllowLoss: c.allowLoss, MaxConns: 1}, "synchronous_commit="+c.session)
		must(t, s.MigrateSagas(t.Context()))
		must(t, s.MigrateSchedules(t.Context()))
		delayed := sqltest.Outgoing(0)
		delayed.Delay = time.Hour
		sqltest.Publish(t, s, delayed)
		setting := func(db *gorm.DB) (value string) {
			must(t, db.Raw("SHOW synchronous_commit").Scan(&value).Error)
			return value
		}
		for name, write := range map[string]func(context.Context, *gorm.DB) error{
			"a message": func(ctx context.Context, tx *gorm.DB) error {
				return sqltest.Bind(t, s, tx).Append(ctx, sqltest.Outgoing(0))
			},
			"a batch": func(ctx context.Context, tx *gorm.DB) error {
				return sqltest.Bind(t, s, tx).Append(ctx, sqltest.Outgoing(0), sqltest.Outgoing(0))
			},
			"a cancellation": func(ctx context.Context, tx *gorm.DB) error {
				_, err := s.CancelDelayed(ctx, tx, delayed.ID)
				return err
			},
			"a timer": func(ctx context.Context, tx *gorm.DB) error { return s.LockTimer(ctx, tx, "reminder") },
			"a saga": func(ctx context.Context, tx *gorm.DB) error {
				_, err := s.InsertSaga(ctx, tx, storage.SagaRecord{Name: "n", ID: "1", Content: []byte("{}")})
				return err
			},
		} {
			must(t, s.DB().Transaction(func(tx *gorm.DB) error {
				must(t, write(t.Context(), tx))
				if got := setting(tx); got != c.want {
					t.Errorf("%+v: %s commits with %s", c, name, got)
				}
				return nil
			}))
			if got := setting(s.DB()); got != c.session {
				t.Errorf("%+v: %s leaves the session with %s", c, name, got)
			}
		}
	}
}
