package repositories

import (
	"context"
	"database/sql"
	"errors"
	"testing"

	"gorm.io/gorm"

	"github.com/capbus/gocap/cap"
)

func TestTransactionsOfRepositories(t *testing.T) {
	t.Parallel()
	eachSite(t, func(s *site) {
		s.start()
		s.savepointsThatEnd()
		s.savepointsThatFail()
		s.goroutines()
		s.isolation()
	})
}

func (s *site) savepointsThatEnd() {
	s.commits("commit", s.inTx(func(ctx context.Context, tx *sql.Tx) error {
		_, err := tx.Exec("INSERT INTO items VALUES (1)")
		return errors.Join(err, cap.Publish(ctx, tx, "insert", 2), tx.Commit())
	}), 1, 2)
	s.commits("rollback", s.inTx(func(ctx context.Context, tx *sql.Tx) error {
		return errors.Join(insert(ctx, tx, 1), cap.Publish(ctx, tx, "insert", 2), tx.Rollback(), insert(ctx, s.sql, 3))
	}), 3)
	s.commits("cancelled context", func(ctx context.Context) error {
		short, cancel := context.WithCancel(ctx)
		err := s.inTx(func(ctx context.Context, tx *sql.Tx) error { return insert(ctx, tx, 1) })(short)
		cancel()
		return errors.Join(err, insert(ctx, s.sql, 2))
	}, 2)
	s.commits("nested in gorm", func(ctx context.Context) error {
		return s.gorm.WithContext(ctx).Transaction(func(tx *gorm.DB) error {
			err := tx.Create(&item{1}).Error
			_ = tx.Transaction(func(tx *gorm.DB) error {
				return errors.Join(cap.Publish(ctx, tx, "insert", 2), tx.Create(&item{1}).Error)
			})
			return errors.Join(err, cap.Publish(ctx, tx, "insert", 3))
		})
	}, 1, 3)
	s.commits("read beside a rollback", s.inTx(func(ctx context.Context, tx *sql.Tx) error {
		return errors.Join(insert(ctx, tx, 1), s.gorm.WithContext(ctx).Find(&[]item{}).Error, tx.Rollback())
	}))
	s.commits("write beside a reader's rollback", s.inTx(func(ctx context.Context, tx *sql.Tx) error {
		return errors.Join(tx.QueryRow("SELECT count(*) FROM items").Scan(new(int)), insert(ctx, s.sql, 1), tx.Rollback())
	}), 1)
	s.commits("savepoint as the context's transaction", s.inTx(func(ctx context.Context, tx *sql.Tx) error {
		inner := cap.ContextWithTx(ctx, tx)
		return errors.Join(s.gorm.WithContext(inner).Create(&item{1}).Error, cap.Publish(inner, nil, "insert", 2), tx.Rollback(), insert(ctx, s.sql, 3))
	}), 3)
}

func (s *site) savepointsThatFail() {
	s.fails("left open", "neither committed nor rolled back", s.inTx(func(ctx context.Context, tx *sql.Tx) error { return insert(ctx, tx, 1) }))
	for name, other := range map[string]work{
		"rollback over a write":   func(ctx context.Context) error { return insert(ctx, s.sql, 2) },
		"rollback over a publish": func(ctx context.Context) error { return cap.Publish(ctx, nil, "insert", 2) },
	} {
		s.fails(name, "would also undo", s.inTx(func(ctx context.Context, tx *sql.Tx) error {
			defer tx.Rollback()
			return errors.Join(insert(ctx, tx, 1), other(ctx))
		}))
	}
	s.fails("destroyed savepoint", "the whole transaction has failed", s.inTx(func(ctx context.Context, tx *sql.Tx) error {
		defer tx.Rollback()
		_, set := s.sql.ExecContext(ctx, "SAVEPOINT earlier")
		inserted := insert(ctx, tx, 1)
		_, released := s.sql.ExecContext(ctx, "RELEASE SAVEPOINT earlier")
		return errors.Join(set, inserted, released)
	}))
	ignore := func(ctx context.Context) error {
		err := insert(ctx, s.sql, 1)
		_ = insert(ctx, s.sql, 1)
		return err
	}
	if s.is("postgres") {
		s.fails("ignored duplicate", "items_pkey", ignore)
		s.fails("statement after it", "ON CONFLICT", func(ctx context.Context) error { return errors.Join(ignore(ctx), insert(ctx, s.sql, 2)) })
	} else {
		s.commits("ignored duplicate", ignore, 1)
	}
	ending := "COMMIT"
	if s.is("mysql") {
		ending = "TRUNCATE items"
	}
	s.fails(ending, "NoTx", func(ctx context.Context) error {
		return errors.Join(insert(ctx, s.sql, 1), s.gorm.WithContext(ctx).Exec(ending).Error)
	})
}

func (s *site) goroutines() {
	concurrent := func(ctx context.Context) error {
		return together(8, func(n int) error {
			db := s.gorm.WithContext(ctx)
			err := db.Create(&item{n}).Error
			_ = db.Create(&item{n}) // a duplicate
			return errors.Join(err, db.Find(&[]item{}).Error, s.bus.Publish(ctx, nil, "insert", n+8))
		})
	}
	s.commits("goroutines", concurrent, upTo(16)...)
	s.commits("write while iterating", func(ctx context.Context) error {
		rows, err := s.sql.QueryContext(ctx, "SELECT 1 UNION SELECT 2")
		if err != nil {
			return err
		}
		defer rows.Close()
		for rows.Next() {
			var n int
			err = errors.Join(err, rows.Scan(&n))
			err = errors.Join(err, insert(ctx, s.sql, n), cap.Publish(ctx, nil, "insert", n+2))
		}
		return errors.Join(err, rows.Err())
	}, upTo(4)...)

	explicit := func(db *gorm.DB) func(work) error {
		return func(f work) error {
			return db.Transaction(func(tx *gorm.DB) error { return f(cap.ContextWithTx(s.Context(), tx)) })
		}
	}
	for name, outer := range map[string]func(work) error{
		"JoinTx": func(f work) error {
			return s.bus.JoinTx(s.Context(), func(ctx context.Context, _ cap.Tx) error { return f(ctx) })
		},
		"ContextWithTx of DB":        explicit(s.store.DB()),
		"ContextWithTx of ContextDB": explicit(s.gorm),
	} {
		s.refused(name, outer(func(ctx context.Context) error { return errors.Join(concurrent(ctx), errPlanned) }), "planned")
		s.refused(name+" with an overlap", outer(s.inTx(func(ctx context.Context, tx *sql.Tx) error {
			defer tx.Rollback()
			return errors.Join(insert(ctx, tx, 98), insert(ctx, s.sql, 99))
		})), "rolled back")
		if err := outer(concurrent); err != nil {
			s.Errorf("%s: %v", name, err)
		}
		s.expect(name, "", upTo(16)...)
	}
}

func (s *site) isolation() {
	strict := func(ctx context.Context) error {
		return s.gorm.WithContext(ctx).Transaction(func(tx *gorm.DB) error { return tx.Create(&item{1}).Error }, &sql.TxOptions{Isolation: sql.LevelSerializable})
	}
	if s.is("sqlite") {
		s.commits("stricter isolation", strict, 1)
	} else {
		s.fails("stricter isolation", "subscribe.Isolation", strict)
	}
	s.handle("serializable", strict)
	s.expect("same isolation", "", 1)
}
