package repositories

import (
	"context"
	"errors"
	"testing"

	gormpostgres "gorm.io/driver/postgres"
	"gorm.io/gorm"
	"gorm.io/plugin/dbresolver"

	"github.com/capbus/gocap/cap"
	"github.com/capbus/gocap/integration/internal/harness"
)

type basket struct {
	ID    int
	Lines []line
}

type line struct{ ID, BasketID, N int }

// AfterCreate publishes the line's number, and then fails if that is negative.
func (l *line) AfterCreate(tx *gorm.DB) error {
	if err := cap.Publish(tx.Statement.Context, tx, "insert", l.N); err != nil || l.N > 0 {
		return err
	}
	return errPlanned
}

func TestAssociationsAndHooks(t *testing.T) {
	t.Parallel()
	eachSite(t, func(s *site) {
		harness.Must(s.T, s.gorm.AutoMigrate(&basket{}, &line{}))
		s.start()
		s.commits("baskets", func(ctx context.Context) error {
			db := s.gorm.WithContext(ctx)
			s.refused("hook", db.Create(&basket{Lines: []line{{N: 9}, {N: -1}}}).Error, "planned")
			b := basket{Lines: []line{{N: 1}}}
			var all []basket
			err := errors.Join(db.Create(&b).Error, db.Model(&basket{ID: b.ID}).Association("Lines").Append(&line{N: 2}), db.Preload("Lines").Find(&all).Error)
			for _, found := range all {
				err = errors.Join(err, insert(ctx, s.sql, 10+len(found.Lines)))
			}
			return err
		}, 1, 2, 12)
	})
}

// dialectors returns the site's pool as dbresolver takes it.
func (s *site) dialectors() []gorm.Dialector {
	pool, err := s.store.DB().DB()
	harness.Must(s.T, err)
	return []gorm.Dialector{gormpostgres.New(gormpostgres.Config{Conn: pool})}
}

func TestDBResolver(t *testing.T) {
	t.Parallel()
	eachSite(t, func(s *site) {
		other := newSite(s.T, "postgres")
		harness.Must(s.T, insert(s.Context(), other.sql, 7))
		harness.Must(s.T, s.store.DB().Use(dbresolver.Register(dbresolver.Config{Replicas: other.dialectors()}).
			Register(dbresolver.Config{Sources: other.dialectors()}, "archive")))
		db := s.store.ContextDB()
		s.start()
		var found item
		if err := db.Take(&found).Error; found.N != 7 {
			s.Errorf("outside a transaction: %v (%v), want the replica's item", found, err)
		}
		s.commits("statements", func(ctx context.Context) error {
			db := db.WithContext(ctx)
			return errors.Join(db.Exec("INSERT INTO items VALUES (1)").Error, db.Create(&item{2}).Error, db.Take(&item{}, "n = 2").Error)
		}, 1, 2)
		s.commits("transaction on the source", func(ctx context.Context) error {
			return errors.Join(
				db.WithContext(ctx).Clauses(dbresolver.Write).Transaction(func(tx *gorm.DB) error { return tx.Create(&item{1}).Error }),
				db.Clauses(dbresolver.Write).WithContext(ctx).Transaction(func(tx *gorm.DB) error { return cap.Publish(ctx, tx, "insert", 2) }))
		}, 1, 2)
		archive := func(ctx context.Context) *gorm.DB { return db.WithContext(ctx).Clauses(dbresolver.Use("archive")) }
		s.fails("write to another database", "NoTx", func(ctx context.Context) error { return archive(ctx).Create(&item{1}).Error })
		s.fails("read from another database", "NoTx", func(ctx context.Context) error { return archive(ctx).Find(&[]item{}).Error })
		s.commits("another database with NoTx", func(ctx context.Context) error {
			return archive(cap.ContextWithTx(ctx, cap.NoTx)).Take(&item{}, "n = 7").Error
		})
	}, "postgres", "own wrapper")
}
