package ordering

import (
	"context"
	"errors"
	"strings"
	"time"

	"go.mongodb.org/mongo-driver/v2/bson"
	"go.mongodb.org/mongo-driver/v2/mongo"
	"go.mongodb.org/mongo-driver/v2/mongo/options"
	"gorm.io/gorm"
	"gorm.io/gorm/logger"

	"github.com/capbus/gocap/integration/internal/harness"
	"github.com/capbus/gocap/storage"
	"github.com/capbus/gocap/storage/gormstore"
	"github.com/capbus/gocap/storage/mongodb"
	"github.com/capbus/gocap/storage/postgres"
	"github.com/capbus/gocap/storage/sqlite"
)

// books are the tables of the business, beside gocap's.
type books interface {
	store() harness.Store
	// create makes them. What was published is unique, so that a batch whose commit is not known
	// can be tried again.
	create(ctx context.Context) error
	// addSent and addHandled write in a transaction of the store.
	addSent(tx any, batch []turn) error
	addHandled(tx any, m turn) error
	wasSent(ctx context.Context, m turn) (bool, error)
	// handled is sorted by key, and then by the time of handling.
	handled(ctx context.Context) ([]turn, error)
	count(ctx context.Context, box storage.Box, which rows) (int, error)
}

// rows selects messages, in SQL and for MongoDB.
type rows struct {
	where  string
	filter bson.M
}

// open opens the database, which is a file or a URL.
func open(db string) (books, error) {
	cfg := &gorm.Config{Logger: logger.Discard, SkipDefaultTransaction: true}
	if strings.HasPrefix(db, "mongodb") {
		store, err := mongodb.Open(db, mongodb.Config{})
		return mongoBooks{store}, err
	}
	if strings.HasPrefix(db, "postgres://") {
		store, err := postgres.Open(db, postgres.Config{GORM: cfg, MaxConns: 10})
		return sqlBooks{store}, err
	}
	store, err := sqlite.Open(db, sqlite.Config{Synchronous: "NORMAL", AllowLoss: true, BusyTimeout: time.Minute, GORM: cfg})
	return sqlBooks{store}, err
}

type sqlBooks struct{ s *gormstore.Store }

func (b sqlBooks) store() harness.Store { return b.s }

func (b sqlBooks) create(ctx context.Context) error {
	db, number := b.s.DB().WithContext(ctx), "INTEGER PRIMARY KEY AUTOINCREMENT"
	if db.Name() == "postgres" {
		number = "bigint GENERATED ALWAYS AS IDENTITY PRIMARY KEY"
	}
	return errors.Join(
		db.Exec(`CREATE TABLE sent (k TEXT NOT NULL, n INTEGER NOT NULL, PRIMARY KEY (k, n))`).Error,
		db.Exec(`CREATE TABLE handled (seq `+number+`, k TEXT NOT NULL, n INTEGER NOT NULL)`).Error)
}

func (sqlBooks) addSent(tx any, batch []turn) error {
	var args []any
	for _, m := range batch {
		args = append(args, m.Key, m.N)
	}
	return tx.(*gorm.DB).Exec(`INSERT INTO sent (k, n) VALUES (?,?)`+strings.Repeat(",(?,?)", len(batch)-1), args...).Error
}

func (sqlBooks) addHandled(tx any, m turn) error {
	return tx.(*gorm.DB).Exec(`INSERT INTO handled (k, n) VALUES (?, ?)`, m.Key, m.N).Error
}

func (b sqlBooks) wasSent(ctx context.Context, m turn) (bool, error) {
	var n int
	err := b.s.DB().WithContext(ctx).Raw(`SELECT count(*) FROM sent WHERE k = ? AND n = ?`, m.Key, m.N).Scan(&n).Error
	return n > 0, err
}

func (b sqlBooks) handled(ctx context.Context) (all []turn, err error) {
	err = b.s.DB().WithContext(ctx).Raw(`SELECT k AS "key", n FROM handled ORDER BY k, seq`).Scan(&all).Error
	return all, err
}

func (b sqlBooks) count(ctx context.Context, box storage.Box, which rows) (n int, err error) {
	err = b.s.DB().WithContext(ctx).Raw(`SELECT count(*) FROM cap_` + box.String() + ` WHERE ` + which.where).Scan(&n).Error
	return n, err
}

type mongoBooks struct{ s *mongodb.Store }

func (b mongoBooks) store() harness.Store { return b.s }

func (b mongoBooks) create(ctx context.Context) error {
	_, err := b.s.Database().Collection("sent").Indexes().CreateOne(ctx, mongo.IndexModel{
		Keys: bson.D{{Key: "key", Value: 1}, {Key: "n", Value: 1}}, Options: options.Index().SetUnique(true),
	})
	return errors.Join(err, b.s.Database().CreateCollection(ctx, "handled"))
}

func (b mongoBooks) addSent(tx any, batch []turn) error {
	_, err := b.s.Database().Collection("sent").InsertMany(tx.(context.Context), batch)
	return err
}

func (b mongoBooks) addHandled(tx any, m turn) error {
	// The server fills in an empty timestamp.
	_, err := b.s.Database().Collection("handled").InsertOne(tx.(context.Context), bson.M{"key": m.Key, "n": m.N, "seq": bson.Timestamp{}})
	return err
}

func (b mongoBooks) wasSent(ctx context.Context, m turn) (bool, error) {
	n, err := b.s.Database().Collection("sent").CountDocuments(ctx, m)
	return n > 0, err
}

func (b mongoBooks) handled(ctx context.Context) (all []turn, err error) {
	cursor, err := b.s.Database().Collection("handled").Find(ctx, bson.D{}, options.Find().SetSort(bson.D{{Key: "key", Value: 1}, {Key: "seq", Value: 1}}))
	if err == nil {
		err = cursor.All(ctx, &all)
	}
	return all, err
}

func (b mongoBooks) count(ctx context.Context, box storage.Box, which rows) (int, error) {
	n, err := b.s.Database().Collection("cap_"+box.String()).CountDocuments(ctx, which.filter)
	return int(n), err
}
