package repositories

import (
	"context"
	"crypto/rand"
	"database/sql"
	"errors"
	"fmt"
	"net/url"
	"strings"
	"sync/atomic"
	"testing"

	mysqldriver "github.com/go-sql-driver/mysql"
	"github.com/jackc/pgx/v5"
	"github.com/jackc/pgx/v5/stdlib"
	gormsqlite "github.com/libtnb/sqlite"
	gormmysql "gorm.io/driver/mysql"
	gormpostgres "gorm.io/driver/postgres"
	"gorm.io/gorm"
	"gorm.io/plugin/dbresolver"

	"github.com/capbus/gocap/cap"
	"github.com/capbus/gocap/integration/internal/harness"
	"github.com/capbus/gocap/internal/testkit/testenv"
	"github.com/capbus/gocap/internal/testkit/testwait"
	"github.com/capbus/gocap/storage/gormstore"
)

// dialectorOf opens another pool on a database.
func dialectorOf(t *testing.T, kind, dsn string) gorm.Dialector {
	t.Helper()
	if kind == "sqlite" { // it must wait while the bus writes
		dsn = fmt.Sprintf("file:%s?_txlock=immediate&_pragma=busy_timeout(%d)", dsn, harness.BusyTimeout.Milliseconds())
	}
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
	store := harness.OpenStore(t, kind, dsn, 10)
	harness.Must(t, store.DB().Exec("CREATE TABLE items (n integer PRIMARY KEY)").Error)
	return siteOnSources(t, kind, store, sources...)
}

// siteOnSources is siteWithSources for a store whose table exists.
func siteOnSources(t *testing.T, kind string, store *gormstore.Store, sources ...string) *site {
	t.Helper()
	s := &site{T: t, kind: kind, store: store, sql: store.ContextSQLDB()}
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
				s.refused("a row", db.WithContext(ctx).Raw("SELECT n FROM items").Row().Scan(new(int)), "another database")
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

func TestDBResolverWithAStoreThatSearchesAFurtherSchema(t *testing.T) {
	t.Parallel()
	for name, hidden := range map[string]bool{"the table is found": false, "the table is hidden": true} {
		t.Run(name, func(t *testing.T) {
			t.Parallel()
			dsn := harness.NewPostgres(t)
			harness.ExecPostgres(t, dsn, "CREATE SCHEMA cap; CREATE TABLE items (n integer PRIMARY KEY)")
			if hidden {
				harness.ExecPostgres(t, dsn, "CREATE TABLE cap.items (n integer PRIMARY KEY)")
			}
			store := harness.OpenStore(t, "postgres", harness.WithSetting(t, dsn, "search_path", "cap,public"), 10)
			s := siteOnSources(t, "postgres", store, dsn)
			err := s.bus.JoinTx(t.Context(), func(ctx context.Context, _ cap.Tx) error { return creating(1)(s.gorm.WithContext(ctx)) })
			if hidden {
				s.refused("a write", err, "another database")
				return
			}
			harness.Must(t, err)
			harness.SameElements(t, harness.Strings(t, s.gorm, "SELECT n FROM public.items"), []string{"1"})
		})
	}
}

func TestDBResolverWithAStoreThatSearchesOnlyItsOwnSchema(t *testing.T) {
	t.Parallel()
	for name, hidden := range map[string]bool{"the store has no such table": false, "the store has such a table": true} {
		t.Run(name, func(t *testing.T) {
			t.Parallel()
			dsn := harness.NewPostgres(t)
			harness.ExecPostgres(t, dsn, "CREATE SCHEMA cap; CREATE TABLE items (n integer PRIMARY KEY)")
			if hidden {
				harness.ExecPostgres(t, dsn, "CREATE TABLE cap.items (n integer PRIMARY KEY)")
			}
			s := siteOnSources(t, "postgres", harness.OpenStore(t, "postgres", harness.WithSetting(t, dsn, "search_path", "cap"), 10), dsn)
			create := func(table string) error {
				return s.bus.JoinTx(t.Context(), func(ctx context.Context, _ cap.Tx) error { return creating(1)(s.gorm.WithContext(ctx).Table(table)) })
			}
			if hidden {
				s.refused("a write", create("items"), "another database")
				return
			}
			if create("items") == nil {
				t.Error("a write without the schema has found a table")
			}
			harness.Must(t, create("public.items"))
			harness.SameElements(t, harness.Strings(t, s.gorm, "SELECT n FROM public.items"), []string{"1"})
		})
	}
}

func TestDBResolverWithASourceWhoseSchemaIsCreatedLater(t *testing.T) {
	t.Parallel()
	for _, path := range []string{"app", "app,public"} {
		dsn := harness.NewPostgres(t)
		s := siteWithSources(t, "postgres", dsn, harness.WithSetting(t, dsn, "search_path", path))
		harness.ExecPostgres(t, dsn, "CREATE SCHEMA app; CREATE TABLE app.items (n integer PRIMARY KEY)")
		err := s.bus.JoinTx(t.Context(), func(ctx context.Context, _ cap.Tx) error { return creating(1)(s.gorm.WithContext(ctx)) })
		s.refused(path, err, "another database")
	}
}

func TestDBResolverWithASourceThatHidesATableOfItsOwn(t *testing.T) {
	t.Parallel()
	dsn := harness.NewPostgres(t)
	harness.ExecPostgres(t, dsn, "CREATE SCHEMA cap; CREATE SCHEMA app; CREATE TABLE app.items (n integer PRIMARY KEY);"+
		"CREATE TABLE app.schema_migrations (); CREATE TABLE public.schema_migrations ()")
	store := harness.OpenStore(t, "postgres", harness.WithSetting(t, dsn, "search_path", "cap,app,public"), 10)
	s := siteOnSources(t, "postgres", store, harness.WithSetting(t, dsn, "search_path", "app,public"))
	harness.Must(t, s.bus.JoinTx(t.Context(), func(ctx context.Context, _ cap.Tx) error { return creating(1)(s.gorm.WithContext(ctx)) }))
	harness.SameElements(t, harness.Strings(t, s.gorm, "SELECT n FROM app.items"), []string{"1"})
}

func TestDBResolverWithASourceThatIsDownAtFirst(t *testing.T) {
	t.Parallel()
	dsn := harness.NewPostgres(t)
	harness.ExecPostgres(t, dsn, "CREATE SCHEMA cap; CREATE TABLE items (n integer PRIMARY KEY)")
	s := siteWithALateSource(t, harness.WithSetting(t, dsn, "search_path", "cap,public"), dsn)
	harness.Must(t, s.bus.JoinTx(t.Context(), func(ctx context.Context, _ cap.Tx) error { return creating(1)(s.gorm.WithContext(ctx)) }))
	harness.SameElements(t, harness.Strings(t, s.gorm, "SELECT n FROM items"), []string{"1"})
}

func TestDBResolverWithASourceThatIsFirstComparedInATenantsSchema(t *testing.T) {
	t.Parallel()
	dsn := harness.NewPostgres(t)
	harness.ExecPostgres(t, dsn, "CREATE SCHEMA acme; CREATE TABLE acme.items (n integer PRIMARY KEY); CREATE TABLE items (n integer PRIMARY KEY)")
	s := siteWithALateSource(t, dsn, dsn)
	harness.Must(t, s.bus.JoinTx(t.Context(), func(ctx context.Context, _ cap.Tx) error {
		_, err := s.sql.ExecContext(ctx, "SELECT set_config('search_path', 'acme, public', true)")
		return errors.Join(err, creating(1)(s.gorm.WithContext(ctx)))
	}))
	harness.SameElements(t, harness.Strings(t, s.gorm, "SELECT n FROM acme.items"), []string{"1"})
}

// siteWithALateSource returns a started site whose source was down during the first call of ContextDB.
func siteWithALateSource(t *testing.T, storeDSN, sourceDSN string) *site {
	t.Helper()
	cfg, err := pgx.ParseConfig(sourceDSN)
	harness.Must(t, err)
	var down atomic.Bool
	source := stdlib.OpenDB(*cfg, stdlib.OptionBeforeConnect(func(context.Context, *pgx.ConnConfig) error {
		if down.Load() {
			return errPlanned
		}
		return nil
	}))
	t.Cleanup(func() { harness.Must(t, source.Close()) })
	source.SetMaxIdleConns(0)
	s := &site{T: t, kind: "postgres", store: harness.OpenStore(t, "postgres", storeDSN, 10)}
	sources := []gorm.Dialector{gormpostgres.New(gormpostgres.Config{Conn: source})}
	harness.Must(t, s.store.DB().Use(dbresolver.Register(dbresolver.Config{Sources: sources})))
	down.Store(true)
	s.gorm = s.store.ContextDB()
	down.Store(false)
	s.sql = s.store.ContextSQLDB()
	s.start()
	return s
}

func TestDBResolverWithASourceThatNamesNoDatabase(t *testing.T) {
	t.Parallel()
	cfg := harness.NewMariaDB(t)
	bare := cfg.Clone()
	bare.DBName = ""
	s := siteWithSources(t, "mariadb", cfg.FormatDSN(), bare.FormatDSN())
	harness.Must(t, s.bus.JoinTx(t.Context(), func(ctx context.Context, _ cap.Tx) error {
		return creating(1)(s.gorm.WithContext(ctx).Table(cfg.DBName + ".items"))
	}))
	harness.SameElements(t, harness.Strings(t, s.gorm, "SELECT n FROM "+cfg.DBName+".items"), []string{"1"})
}

// A source's pool may be full of requests that wait for the transaction's locks.
func TestDBResolverTransactionNeedsNoConnectionOfASource(t *testing.T) {
	t.Parallel()
	harness.EachKind(t, func(t *testing.T, kind string) {
		t.Helper()
		dsn := harness.NewDSN(t, kind)
		s := siteWithSources(t, kind, dsn, dsn)
		source, err := s.store.DB().Clauses(dbresolver.Write).DB()
		harness.Must(t, err)
		source.SetMaxOpenConns(1)
		taken, err := source.Conn(t.Context())
		harness.Must(t, err)
		limited, cancel := context.WithTimeout(t.Context(), testwait.Timeout)
		defer cancel()
		err = s.bus.JoinTx(limited, func(ctx context.Context, _ cap.Tx) error {
			return errors.Join(s.gorm.WithContext(ctx).Find(&[]item{}).Error, creating(1)(s.gorm.WithContext(ctx)))
		})
		harness.Must(t, errors.Join(err, taken.Close()))
		s.expect("a read and a write", "", 1)
	})
}

func TestDBResolverNeedsNoConnectionOfASourceThatSearchesAFurtherSchema(t *testing.T) {
	t.Parallel()
	dsn := harness.NewPostgres(t)
	harness.ExecPostgres(t, dsn, "CREATE SCHEMA extensions")
	s := siteWithSources(t, "postgres", dsn, harness.WithSetting(t, dsn, "search_path", "public,extensions"))
	source, err := s.store.DB().Clauses(dbresolver.Write).DB()
	harness.Must(t, err)
	source.SetMaxOpenConns(1)
	taken, err := source.Conn(t.Context())
	harness.Must(t, err)
	limited, cancel := context.WithTimeout(t.Context(), testwait.Timeout)
	defer cancel()
	err = s.bus.JoinTx(limited, func(ctx context.Context, _ cap.Tx) error { return creating(1)(s.gorm.WithContext(ctx)) })
	harness.Must(t, errors.Join(err, taken.Close()))
	s.expect("a write", "", 1)
}

func TestDBResolverInATenantsSchema(t *testing.T) {
	t.Parallel()
	dsn := harness.NewPostgres(t)
	harness.ExecPostgres(t, dsn, "CREATE SCHEMA acme")
	s := siteWithSources(t, "postgres", dsn, harness.WithSetting(t, dsn, "search_path", "public"))
	s.commits("a write", func(ctx context.Context) error {
		_, err := s.sql.ExecContext(ctx, "SELECT set_config('search_path', 'acme, public', true)")
		return errors.Join(err, creating(1)(s.gorm.WithContext(ctx)))
	}, 1)
}

func TestDBResolverWithASourceThatNamesASchemaThatNeverExists(t *testing.T) {
	t.Parallel()
	for _, path := range []string{"public,extensions", "legacy,public"} {
		dsn := harness.NewPostgres(t)
		s := siteWithSources(t, "postgres", dsn, harness.WithSetting(t, dsn, "search_path", path))
		s.commits(path, func(ctx context.Context) error { return creating(1)(s.gorm.WithContext(ctx)) }, 1)
	}
}

func TestDBResolverWithSchemasThatAreCreatedAfterContextDB(t *testing.T) {
	t.Parallel()
	dsn := harness.NewPostgres(t)
	s := siteWithSources(t, "postgres", harness.WithSetting(t, dsn, "search_path", "app,public"), harness.WithSetting(t, dsn, "search_path", "app,extensions,public"))
	harness.ExecPostgres(t, dsn, "CREATE SCHEMA app; CREATE SCHEMA extensions")
	s.commits("a write", func(ctx context.Context) error { return creating(1)(s.gorm.WithContext(ctx)) }, 1)
}

func TestDBResolverDoesNotRememberADifferenceInATenantsSchema(t *testing.T) {
	t.Parallel()
	dsn := harness.NewPostgres(t)
	harness.ExecPostgres(t, dsn, "CREATE SCHEMA acme; CREATE TABLE acme.items (n integer PRIMARY KEY); CREATE TABLE items (n integer PRIMARY KEY)")
	s := siteWithALateSource(t, dsn, harness.WithSetting(t, dsn, "search_path", "public"))
	err := s.bus.JoinTx(t.Context(), func(ctx context.Context, _ cap.Tx) error {
		_, err := s.sql.ExecContext(ctx, "SELECT set_config('search_path', 'acme, public', true)")
		return errors.Join(err, creating(1)(s.gorm.WithContext(ctx)))
	})
	s.refused("with a tenant", err, "another database")
	s.commits("without a tenant", func(ctx context.Context) error { return creating(1)(s.gorm.WithContext(ctx)) }, 1)
}

func TestDBResolverNeedsNoPrivilegeOnPgSettings(t *testing.T) {
	t.Parallel()
	dsn := harness.NewPostgres(t)
	role := "role_" + strings.ToLower(rand.Text())
	harness.ExecPostgres(t, dsn, "CREATE USER "+role+" PASSWORD 'secret'; GRANT ALL ON SCHEMA public TO "+role+"; REVOKE ALL ON pg_settings FROM PUBLIC")
	t.Cleanup(func() { harness.ExecPostgres(t, dsn, "DROP OWNED BY "+role+"; DROP USER "+role) })
	asRole, err := url.Parse(dsn)
	harness.Must(t, err)
	asRole.User = url.UserPassword(role, "secret")
	s := siteWithSources(t, "postgres", asRole.String(), asRole.String())
	s.commits("a write", func(ctx context.Context) error { return creating(1)(s.gorm.WithContext(ctx)) }, 1)
}

func TestDBResolverWithASourceOnAnotherServer(t *testing.T) {
	t.Parallel()
	testenv.Full(t)
	for kind, start := range map[string]func(t *testing.T) string{
		"postgres": func(t *testing.T) string {
			t.Helper()
			return testenv.StartPostgres(t, "fsync=off").DSN
		},
		"mariadb": func(t *testing.T) string {
			t.Helper()
			dsn := testenv.StartMariaDB(t).DSN
			cfg, err := mysqldriver.ParseDSN(dsn)
			harness.Must(t, err)
			db, err := gorm.Open(dialectorOf(t, "mariadb", dsn), harness.QuietGORM())
			harness.Must(t, err)
			harness.Must(t, db.Exec("CREATE DATABASE shop").Error)
			cfg.DBName = "shop"
			return cfg.FormatDSN()
		},
	} {
		t.Run(kind, func(t *testing.T) {
			t.Parallel()
			s := siteWithSources(t, kind, start(t), start(t))
			err := s.bus.JoinTx(t.Context(), func(ctx context.Context, _ cap.Tx) error { return creating(1)(s.gorm.WithContext(ctx)) })
			s.refused("the same names", err, "another database")
		})
	}
}
