package repositories

import (
	"context"
	"crypto/rand"
	"database/sql"
	"errors"
	"net/url"
	"strings"
	"testing"

	gormsqlite "github.com/libtnb/sqlite"
	gormmysql "gorm.io/driver/mysql"
	gormpostgres "gorm.io/driver/postgres"
	"gorm.io/gorm"
	"gorm.io/plugin/dbresolver"

	"github.com/capbus/gocap/cap"
	"github.com/capbus/gocap/integration/internal/harness"
)

// dialectorOf opens another pool on a database.
func dialectorOf(t *testing.T, kind, dsn string) gorm.Dialector {
	t.Helper()
	pool, err := sql.Open(map[string]string{"postgres": "pgx", "mariadb": "mysql", "sqlite": "sqlite"}[kind], dsn)
	harness.Must(t, err)
	t.Cleanup(func() { harness.Must(t, pool.Close()) })
	switch kind {
	case "postgres":
		return gormpostgres.New(gormpostgres.Config{Conn: pool})
	case "mariadb":
		return gormmysql.New(gormmysql.Config{Conn: pool})
	}
	return &gormsqlite.Dialector{Conn: pool}
}

// siteWithSources returns a started site whose dbresolver has the given default sources.
func siteWithSources(t *testing.T, kind, dsn string, sources ...string) *site {
	t.Helper()
	s := &site{T: t, kind: kind, store: harness.OpenStore(t, kind, dsn, 10)}
	s.sql = s.store.ContextSQLDB()
	harness.Must(t, s.store.DB().Exec("CREATE TABLE items (n integer PRIMARY KEY)").Error)
	var cfg dbresolver.Config
	for _, source := range sources {
		cfg.Sources = append(cfg.Sources, dialectorOf(t, kind, source))
	}
	harness.Must(t, s.store.DB().Use(dbresolver.Register(cfg)))
	s.gorm = s.store.ContextDB()
	s.start()
	return s
}

func creating(n int) func(*gorm.DB) error {
	return func(tx *gorm.DB) error { return tx.Create(&item{n}).Error }
}

func TestDBResolverWithItsOwnSources(t *testing.T) {
	t.Parallel()
	for _, kind := range harness.Kinds() {
		t.Run(kind, func(t *testing.T) {
			t.Parallel()
			dsn := harness.NewDSN(t, kind)
			s := siteWithSources(t, kind, dsn, dsn, dsn)
			db := s.gorm
			shared := db.Clauses(dbresolver.Write).Session(&gorm.Session{})
			s.commits("writes", func(ctx context.Context) error {
				return together(8, func(n int) error {
					return errors.Join(
						shared.WithContext(ctx).Transaction(creating(n)),
						db.Clauses(dbresolver.Write).WithContext(ctx).Transaction(creating(n+8)),
						db.WithContext(ctx).Clauses(dbresolver.Write).Transaction(creating(n+16)),
						creating(n+24)(db.WithContext(ctx)))
				})
			}, upTo(32)...)
			harness.Must(t, shared.WithContext(t.Context()).Transaction(creating(1)))
			s.expect("outside a handler", "", 1)
		})
	}
}

func TestDBResolverWithADefaultSourceInAnotherDatabase(t *testing.T) {
	t.Parallel()
	for _, kind := range harness.Kinds() {
		t.Run(kind, func(t *testing.T) {
			t.Parallel()
			s := siteWithSources(t, kind, harness.NewDSN(t, kind), harness.NewDSN(t, kind))
			db := s.gorm
			harness.Must(t, db.Exec("CREATE TABLE items (n integer PRIMARY KEY)").Error)
			harness.Must(t, s.bus.JoinTx(t.Context(), func(ctx context.Context, _ cap.Tx) error {
				s.refused("a write", creating(1)(db.WithContext(ctx)), "another database")
				s.refused("a read", db.WithContext(ctx).Find(&[]item{}).Error, "another database")
				s.refused("the context first", db.WithContext(ctx).Clauses(dbresolver.Write).Transaction(creating(2)), "NoTx")
				s.refused("the clause first", db.Clauses(dbresolver.Write).WithContext(ctx).Transaction(creating(3)), "NoTx")
				return creating(4)(db.WithContext(cap.ContextWithTx(ctx, cap.NoTx)))
			}))
			harness.SameElements(t, harness.Strings(t, db, "SELECT n FROM items"), []string{"4"})
			var inStore int
			if err := s.sql.QueryRowContext(t.Context(), "SELECT count(*) FROM items").Scan(&inStore); err != nil || inStore > 0 {
				t.Errorf("the store's database has %d items: %v", inStore, err)
			}
		})
	}
}

func TestDBResolverWithADefaultSourceInAnotherSchema(t *testing.T) {
	t.Parallel()
	dsn := harness.NewPostgres(t)
	role := "role_" + strings.ToLower(rand.Text())
	harness.ExecPostgres(t, dsn, "CREATE USER "+role+" PASSWORD 'secret'; CREATE SCHEMA AUTHORIZATION "+role)
	t.Cleanup(func() { harness.ExecPostgres(t, dsn, "DROP OWNED BY "+role+"; DROP USER "+role) })
	asRole, err := url.Parse(dsn)
	harness.Must(t, err)
	asRole.User = url.UserPassword(role, "secret")
	s := siteWithSources(t, "postgres", dsn, asRole.String())
	err = s.bus.JoinTx(t.Context(), func(ctx context.Context, _ cap.Tx) error { return creating(1)(s.gorm.WithContext(ctx)) })
	s.refused("the default search path of another user", err, "another database")
}
