package repositories

import (
	"context"
	"database/sql"
	"errors"
	"sync/atomic"
	"testing"

	"gorm.io/gorm"
	"gorm.io/plugin/dbresolver"

	"github.com/capbus/gocap/cap"
	"github.com/capbus/gocap/integration/internal/harness"
)

// wrappingPlugin hides the pool of each statement in a wrapper, as plugins that add comments or metrics do.
type wrappingPlugin struct {
	statements atomic.Int64
	commits    bool // see committingPool
}

type countingPool struct {
	gorm.ConnPool

	plugin *wrappingPlugin
}

func (p countingPool) ExecContext(ctx context.Context, query string, args ...any) (sql.Result, error) {
	p.plugin.statements.Add(1)
	return p.ConnPool.ExecContext(ctx, query, args...)
}

func (p countingPool) BeginTx(ctx context.Context, opts *sql.TxOptions) (*sql.Tx, error) {
	if beginner, ok := p.ConnPool.(gorm.TxBeginner); ok {
		return beginner.BeginTx(ctx, opts)
	}
	return nil, gorm.ErrInvalidTransaction
}

func (*wrappingPlugin) Name() string { return "wrapping" }

func (p *wrappingPlugin) Initialize(db *gorm.DB) error {
	wrap := func(db *gorm.DB) { db.Statement.ConnPool = countingPool{db.Statement.ConnPool, p} }
	if p.commits {
		wrap = func(db *gorm.DB) { db.Statement.ConnPool = committingPool{countingPool{db.Statement.ConnPool, p}} }
	}
	c := db.Callback()
	return errors.Join(
		c.Create().Before("*").Register("wrap", wrap), c.Update().Before("*").Register("wrap", wrap),
		c.Delete().Before("*").Register("wrap", wrap), c.Query().Before("*").Register("wrap", wrap),
		c.Row().Before("*").Register("wrap", wrap), c.Raw().Before("*").Register("wrap", wrap),
	)
}

// eachKindOfWrite leaves the items 1 to 5, and fails if it has done so before.
func eachKindOfWrite(db *gorm.DB) error {
	var n int
	return errors.Join(
		db.Exec("INSERT INTO items VALUES (1)").Error,
		db.Create(&[]item{{2}, {8}, {9}}).Error,
		db.Model(&item{}).Where("n = 8").Update("n", 3).Error,
		db.Delete(&item{}, "n = 9").Error,
		db.Raw("INSERT INTO items VALUES (4) RETURNING n").Row().Scan(&n),
		db.Raw("INSERT INTO items VALUES (5) RETURNING n").Find(&n).Error,
		db.Take(&item{}, "n = 3").Error,
	)
}

func TestPluginThatWrapsThePoolBesideDBResolver(t *testing.T) {
	t.Parallel()
	for _, kind := range harness.Kinds() {
		for _, setUp := range []string{"replicas", "sources", "dbresolver first"} {
			t.Run(kind+" "+setUp, func(t *testing.T) {
				t.Parallel()
				dsn := harness.NewDSN(t, kind)
				store := harness.OpenStore(t, kind, dsn, 10)
				harness.Must(t, store.DB().Exec("CREATE TABLE items (n integer PRIMARY KEY)").Error)
				cfg := dbresolver.Config{Replicas: []gorm.Dialector{dialectorOf(t, kind, dsn)}}
				if setUp == "sources" {
					cfg.Sources = []gorm.Dialector{dialectorOf(t, kind, dsn)}
				}
				archive := dbresolver.Config{Sources: []gorm.Dialector{dialectorOf(t, kind, harness.NewDSN(t, kind))}}
				resolver := dbresolver.Register(cfg).Register(archive, "archive")
				wrapping := &wrappingPlugin{}
				plugins := []gorm.Plugin{wrapping, resolver} // gorm runs the later one first
				if setUp == "dbresolver first" {
					plugins = []gorm.Plugin{resolver, wrapping}
				}
				for _, plugin := range plugins {
					harness.Must(t, store.DB().Use(plugin))
				}
				s := &site{T: t, kind: kind, store: store, sql: store.ContextSQLDB(), gorm: store.ContextDB()}
				s.start()

				before := wrapping.statements.Load()
				s.commits("writes", func(ctx context.Context) error { return eachKindOfWrite(s.gorm.WithContext(ctx)) }, upTo(5)...)
				if seen := wrapping.statements.Load() - before; setUp != "dbresolver first" && seen < 2 {
					t.Errorf("the plugin has seen %d statements", seen)
				}
				harness.Must(t, eachKindOfWrite(s.gorm.WithContext(t.Context())))
				s.expect("outside a handler", "", upTo(5)...)

				inArchive := func(ctx context.Context) *gorm.DB { return s.gorm.WithContext(ctx).Clauses(dbresolver.Use("archive")) }
				s.commits("another database", func(ctx context.Context) error {
					s.refused("a write", inArchive(ctx).Exec("CREATE TABLE old (n integer)").Error, "another database")
					s.refused("a new item", creating(1)(inArchive(ctx)), "another database")
					if setUp != "dbresolver first" { // with that order, gorm's own transactions do not work
						s.refused("a transaction", inArchive(ctx).Transaction(creating(1)), "NoTx")
					}
					s.refused("a read", inArchive(ctx).Raw("SELECT 1").Find(new(int)).Error, "another database")
					s.refused("a row", inArchive(ctx).Raw("SELECT 1").Row().Scan(new(int)), "another database")
					return inArchive(cap.ContextWithTx(ctx, cap.NoTx)).Exec("CREATE TABLE IF NOT EXISTS old (n integer)").Error
				})
			})
		}
	}
}

// committingPool has the methods of a transaction too, as that of gorm's sharding plugin does.
type committingPool struct{ countingPool }

func (committingPool) Commit() error   { return nil }
func (committingPool) Rollback() error { return nil }

func TestPluginThatHidesAStatementCacheOrASource(t *testing.T) {
	t.Parallel()
	caching := &gorm.Session{PrepareStmt: true, SkipDefaultTransaction: true}
	harness.EachKind(t, func(t *testing.T, kind string) {
		t.Helper()
		newSite := func(before, after gorm.Plugin) *site {
			dsn := harness.NewDSN(t, kind)
			store := harness.OpenStore(t, kind, dsn, 10)
			harness.Must(t, store.DB().Exec("CREATE TABLE items (n integer PRIMARY KEY)").Error)
			harness.Must(t, creating(9)(store.DB().Session(caching))) // the cache now has a statement of the plain pool
			if after == nil {
				harness.Must(t, store.DB().Use(dbresolver.Register(dbresolver.Config{Sources: []gorm.Dialector{dialectorOf(t, kind, dsn)}})))
				harness.Must(t, store.DB().Use(before))
			}
			s := &site{T: t, kind: kind, store: store, sql: store.ContextSQLDB(), gorm: store.ContextDB()}
			if after != nil {
				harness.Must(t, store.DB().Use(after))
			}
			s.start()
			return s
		}
		for _, plugin := range []*wrappingPlugin{{}, {commits: true}} {
			s := newSite(plugin, nil)
			s.commits("PrepareStmt", func(ctx context.Context) error { return creating(1)(s.gorm.Session(caching).WithContext(ctx)) }, 1, 9)
			s.commits("a clause before the context", func(ctx context.Context) error {
				return s.gorm.Clauses(dbresolver.Write).WithContext(ctx).Exec("INSERT INTO items VALUES (1)").Error
			}, 1)
		}
		s := newSite(nil, &wrappingPlugin{})
		s.handle("run", failingOnce(func(ctx context.Context) error { return creating(1)(s.gorm.Session(caching).WithContext(ctx)) }))
		s.expect("a plugin after ContextDB", "add the plugin before", 9)
	})
}
