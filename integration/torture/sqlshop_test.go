package torture

import (
	"context"
	"errors"
	"fmt"

	"gorm.io/gorm"

	"github.com/capbus/gocap/storage"
	"github.com/capbus/gocap/storage/gormstore"
)

// sqlShop is a shop on a SQL database.
type sqlShop struct {
	dialect dialect
	store   *gormstore.Store
}

// sqlOf is for what is done only to SQL databases.
func sqlOf(s shop) *gorm.DB { return s.(interface{ db() *gorm.DB }).db() }

func (s sqlShop) db() *gorm.DB { return s.store.DB() }

func (s sqlShop) storage() storage.Storage { return s.store }

func (s sqlShop) close() error { return s.store.Close() }

func (s sqlShop) prepare(ctx context.Context) error {
	err, db := s.store.Migrate(ctx), s.store.DB().WithContext(ctx)
	for _, q := range append([]string{
		`CREATE TABLE placed (id varchar(40) PRIMARY KEY, topic varchar(20) NOT NULL, k varchar(20) NOT NULL, n bigint NOT NULL, fails bigint NOT NULL, due bigint NOT NULL)`,
		`CREATE TABLE effects (seq ` + s.dialect.number + `, id varchar(40) NOT NULL, topic varchar(20) NOT NULL, k varchar(20) NOT NULL, n bigint NOT NULL, at bigint NOT NULL)`,
		`CREATE TABLE tries (seq ` + s.dialect.number + `, id varchar(40) NOT NULL, topic varchar(20) NOT NULL, attempt bigint NOT NULL, at bigint NOT NULL)`,
		`CREATE TABLE turns (k varchar(20) PRIMARY KEY, n bigint NOT NULL)`,
		`CREATE TABLE violations (note text)`,
	}, s.dialect.audit...) {
		err = errors.Join(err, db.Exec(q).Error)
	}
	for _, k := range keys() {
		err = errors.Join(err, db.Exec(`INSERT INTO turns VALUES (?, 0)`, k).Error)
	}
	return err
}

// due is the SQL for the time at which an order is due.
func (s sqlShop) due(o order) string {
	switch {
	case o.delay > 0:
		return fmt.Sprintf("%s + %d", s.dialect.now, o.delay.Microseconds())
	case !o.dueAt.IsZero():
		return fmt.Sprint(o.dueAt.UnixMicro())
	}
	return "0"
}

func (s sqlShop) place(ctx context.Context, o order, publish func(context.Context, any, message) error) error {
	return s.store.DB().WithContext(ctx).Transaction(func(tx *gorm.DB) error {
		return s.placeOn(tx, o, func(m message) error { return publish(ctx, tx, m) })
	})
}

func (s sqlShop) placeOn(tx *gorm.DB, o order, publish func(message) error) error {
	if o.Key != "" { // whoever has the row is alone with the key
		if err := tx.Exec(`UPDATE turns SET n = n + 1 WHERE k = ?`, o.Key).Error; err != nil {
			return err
		}
		if err := tx.Raw(`SELECT n FROM turns WHERE k = ?`, o.Key).Scan(&o.N).Error; err != nil {
			return err
		}
	}
	err := tx.Exec(`INSERT INTO placed (id, topic, k, n, fails, due) VALUES (?, ?, ?, ?, ?, `+s.due(o)+`)`, o.ID, o.topic, o.Key, o.N, o.Fails).Error
	if err == nil {
		err = publish(o.message)
	}
	if err == nil && o.cut {
		err = errors.Join(errChanged, tx.Exec(s.dialect.cut).Error)
	}
	return err
}

func (s sqlShop) handle(ctx context.Context, handler func(context.Context, effectWriter) error) error {
	return gormstore.Handle(func(ctx context.Context, tx *gorm.DB, _ struct{}) error {
		return handler(ctx, s.effectsOn(tx))
	})(ctx, struct{}{})
}

func (s sqlShop) effectsOn(db *gorm.DB) effectWriter {
	return func(topic string, m message) error {
		return db.Exec(`INSERT INTO effects (id, topic, k, n, at) VALUES (?, ?, ?, ?, `+s.dialect.now+`)`, m.ID, topic, m.Key, m.N).Error
	}
}

func (s sqlShop) addTry(ctx context.Context, topic, id string, attempt int) error {
	return s.addTryOn(s.store.DB().WithContext(ctx), topic, id, attempt)
}

func (s sqlShop) addTryOn(db *gorm.DB, topic, id string, attempt int) error {
	return db.Exec(`INSERT INTO tries (id, topic, attempt, at) VALUES (?, ?, ?, `+s.dialect.now+`)`, id, topic, attempt).Error
}
