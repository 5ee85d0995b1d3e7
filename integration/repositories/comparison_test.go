package repositories

import (
	"context"
	"database/sql"
	"errors"
	"fmt"
	"slices"
	"strings"
	"testing"

	gormmysql "gorm.io/driver/mysql"
	gormpostgres "gorm.io/driver/postgres"
	"gorm.io/gorm"
	"gorm.io/gorm/logger"

	"github.com/capbus/gocap/cap"
	"github.com/capbus/gocap/idempotency/gormtracker"
	"github.com/capbus/gocap/integration/internal/harness"
	"github.com/capbus/gocap/internal/testkit/testenv"
	"github.com/capbus/gocap/storage/gormstore"
	"github.com/capbus/gocap/storage/mysql"
	"github.com/capbus/gocap/subscribe"
)

// difference is a call whose outcome differs on purpose.
type difference struct {
	call      string
	kinds     []string // those that differ in every entrance; if there are none, entrances decides
	entrances []string // empty for all that share a transaction
	words     string   // of the outcome
}

func (d difference) appliesTo(kind string, e entrance) bool {
	if d.kinds != nil {
		return slices.Contains(d.kinds, kind)
	}
	return e.shared && (d.entrances == nil || slices.Contains(d.entrances, e.name))
}

func intendedDifferences() []difference {
	return []difference{
		// The writes would be kept without the message's success.
		{call: "COMMIT", words: "gocap: "},
		{call: "ANALYZE TABLE", words: "gocap: "},
		// mysql.Open interpolates a write, in which 0.29 is an exact decimal. A prepared one has a DOUBLE, and stores 28.
		{call: "a float argument in a write", kinds: []string{"mariadb", "mariadb PrepareStmt"}, words: "float64 29"},
		// These rows are in memory, and only pgx's driver can take the destination out of its scanner.
		{call: "SQLScanner for a type that is not registered", entrances: []string{"the context", "a savepoint"}, words: "pass the destination itself"},
	}
}

// entrance is a way in which a repository gets a transaction. It rolls that back.
type entrance struct {
	name   string
	shared bool // gocap has begun the transaction
	enter  func(f func(ctx context.Context, h handles)) error
}

func handlesOf(tx *gorm.DB) handles {
	if cache, ok := tx.Statement.ConnPool.(*gorm.PreparedStmtTX); ok {
		return handles{cache.Tx, tx}
	}
	return handles{tx.Statement.ConnPool, tx}
}

func (s *site) beginningOn(db *gorm.DB) func(func(context.Context, handles)) error {
	return func(f func(context.Context, handles)) error {
		tx := db.WithContext(s.Context()).Begin()
		if tx.Error != nil {
			return tx.Error
		}
		f(s.Context(), handlesOf(tx))
		return tx.Rollback().Error
	}
}

// gormOn puts gorm on a transaction, as a program does that mixes both.
func gormOn(ctx context.Context, db *gorm.DB, tx *sql.Tx) *gorm.DB {
	session := db.Session(&gorm.Session{NewDB: true, Context: ctx})
	session.Statement.ConnPool = tx
	return session
}

func (s *site) entrances() []entrance {
	type body = func(context.Context, handles)
	inHandler := func(open func(f body) work) func(body) error {
		return func(f body) error {
			done := make(chan error, 1)
			s.handle("run", func(ctx context.Context) error {
				done <- open(f)(ctx)
				return subscribe.Reject(errPlanned)
			})
			defer harness.WaitIdle(s.T, s.store.DB())
			return <-done
		}
	}
	rolledBack := func(err error) error {
		if errors.Is(err, errPlanned) {
			return nil
		}
		return err
	}
	tracker := gormtracker.New(s.store.DB(), gormtracker.Config{})
	harness.Must(s.T, tracker.Migrate(s.Context()))
	return []entrance{
		{"the store's pool", false, s.beginningOn(s.store.DB())},
		{"ContextDB without a transaction", false, s.beginningOn(s.gorm)},
		{"Handle", true, inHandler(func(f body) work {
			return withTx(func(ctx context.Context, tx *gorm.DB) error { f(ctx, handlesOf(tx)); return nil })
		})},
		{"SQLHandle", true, inHandler(func(f body) work {
			return withSQLTx(func(ctx context.Context, tx *sql.Tx) error {
				f(ctx, handles{tx, gormOn(ctx, s.store.DB(), tx)})
				return nil
			})
		})},
		{"the context", true, inHandler(func(f body) work {
			return func(ctx context.Context) error { f(ctx, handles{s.sql, s.gorm.WithContext(ctx)}); return nil }
		})},
		{"a savepoint", true, inHandler(func(f body) work {
			return func(ctx context.Context) error {
				return rolledBack(s.gorm.WithContext(ctx).Transaction(func(tx *gorm.DB) error { f(ctx, handlesOf(tx)); return errPlanned }))
			}
		})},
		{"JoinTx", true, func(f body) error {
			return rolledBack(s.bus.JoinTx(s.Context(), func(ctx context.Context, tx cap.Tx) error { f(ctx, handlesOf(tx.(*gorm.DB))); return errPlanned }))
		}},
		{"a tracker", true, func(f body) error {
			return rolledBack(tracker.Once(s.Context(), "key", func(ctx context.Context) error {
				tx, _ := gormtracker.TxFromContext(ctx)
				f(ctx, handlesOf(tx))
				return errPlanned
			}))
		}},
	}
}

// comparedSite returns a site, and the pool without gocap with which it must agree. For mysql.Open that has gorm's usual DSN.
func comparedSite(t *testing.T, kind string) (s *site, plain *gorm.DB) {
	t.Helper()
	config := func() *gorm.Config {
		return &gorm.Config{Logger: logger.Discard, PrepareStmt: strings.Contains(kind, "PrepareStmt")}
	}
	open := func(dialector gorm.Dialector) *gorm.DB {
		db, err := gorm.Open(dialector, config())
		harness.Must(t, err)
		pool, err := db.DB()
		harness.Must(t, err)
		t.Cleanup(func() { harness.Must(t, pool.Close()) })
		return db
	}
	s = &site{T: t, kind: kind}
	switch {
	case strings.Contains(kind, "mariadb"):
		c := harness.NewMariaDB(t)
		c.ParseTime = true
		c.InterpolateParams = strings.Contains(kind, "interpolating")
		plain = open(gormmysql.Open(c.FormatDSN()))
		if strings.HasPrefix(kind, "own") {
			s.store = gormstore.New(open(gormmysql.Open(c.FormatDSN())), gormstore.Config{})
			break
		}
		var err error
		s.store, err = mysql.Open(c.FormatDSN(), mysql.Config{GORM: config()})
		harness.Must(t, err)
	case kind == "own pgx PrepareStmt":
		dsn := harness.NewPostgres(t)
		plain = open(gormpostgres.Open(dsn))
		s.store = gormstore.New(open(gormpostgres.Open(dsn)), gormstore.Config{})
	default:
		s = newSite(t, kind)
		return s, s.store.DB()
	}
	s.prepare()
	return s, plain
}

func (s *site) supports(c call) bool {
	switch c.only {
	case "pgx":
		return s.is("postgres") && s.kind != "own pq"
	case "mariadb":
		return s.is("mysql") && strings.Contains(harness.Strings(s.T, s.store.DB(), "SELECT VERSION()")[0], "MariaDB")
	}
	return c.only == "" || s.is(c.only)
}

// outcomeOf returns the values, types and error of a call.
func (s *site) outcomeOf(c call, enter func(func(context.Context, handles)) error) (outcome string, endErr error) {
	endErr = enter(func(ctx context.Context, h handles) {
		result, err := c.run(ctx, h)
		outcome = fmt.Sprintf("%#v, error %T %[2]v", result, err)
	})
	return outcome, endErr
}

func compareWithThePlainPool(t *testing.T, kinds ...string) {
	t.Helper()
	for _, kind := range kinds {
		t.Run(kind, func(t *testing.T) {
			t.Parallel()
			s, plain := comparedSite(t, kind)
			harness.Must(t, createSamples(plain))
			s.start()
			entrances := s.entrances()
			for _, c := range slices.DeleteFunc(ordinaryCalls(), func(c call) bool { return !s.supports(c) }) {
				want, err := s.outcomeOf(c, s.beginningOn(plain))
				harness.Must(t, err)
				if strings.HasSuffix(want, "error <nil> <nil>") == slices.Contains(failingCalls(), c.name) {
					t.Errorf("%s gives %s on the plain pool", c.name, want)
				}
				for _, e := range entrances {
					s.compare(c, e, want)
				}
			}
			if log := s.log.String(); strings.Contains(log, "so the write stays") {
				t.Errorf("a write was taken for one outside the transaction:\n%s", log)
			}
		})
	}
}

func (s *site) compare(c call, e entrance, want string) {
	s.Helper()
	got, endErr := s.outcomeOf(c, e.enter)
	differences := intendedDifferences()
	i := slices.IndexFunc(differences, func(d difference) bool { return d.call == c.name && d.appliesTo(s.kind, e) })
	switch {
	case i >= 0 && !strings.Contains(got, differences[i].words):
		s.Errorf("%s in %s gives %s, want %q in it", c.name, e.name, got, differences[i].words)
	case i < 0 && (got != want || endErr != nil):
		s.Errorf("%s in %s ends with %v, and gives\n%s\nwant\n%s", c.name, e.name, endErr, got, want)
	}
}

func TestCallsAgreeWithThePlainPool(t *testing.T) {
	t.Parallel()
	compareWithThePlainPool(t, "sqlite", "own sqlite", "postgres", "own pq", "own pgx PrepareStmt")
}

func TestCallsAgreeWithThePlainPoolOfMySQL(t *testing.T) {
	t.Parallel()
	compareWithThePlainPool(t, "mariadb", "mariadb PrepareStmt", "mariadb interpolating", "own mariadb", "own mariadb interpolating PrepareStmt")
}

func TestCallsAgreeOnMySQL(t *testing.T) {
	t.Parallel()
	testenv.RerunOnMySQL(t, "TestCallsAgreeWithThePlainPoolOfMySQL")
}

// A plugin cannot find its own type of transaction in the one that gocap gives, so the manual sends it to AfterCommit.
func TestPluginActsAfterTheCommitThroughItsStatementsContext(t *testing.T) {
	t.Parallel()
	eachSite(t, func(s *site) {
		var acted harness.Journal
		harness.Must(s.T, s.store.DB().Callback().Create().After("gorm:create").Register("plugin", func(db *gorm.DB) {
			_ = db.AddError(cap.AfterCommit(db.Statement.Context, func(context.Context) { acted.Add("acted") }))
		}))
		s.start()
		s.commits("Handle", withTx(func(_ context.Context, tx *gorm.DB) error { return tx.Create(&item{1}).Error }), 1)
		acted.Wait(s.T, 1)
		for _, result := range []error{errPlanned, nil} {
			err := s.bus.JoinTx(s.Context(), func(ctx context.Context, tx cap.Tx) error {
				return errors.Join(tx.(*gorm.DB).WithContext(ctx).Create(&item{2}).Error, result)
			})
			if !errors.Is(err, result) {
				s.Errorf("JoinTx returns %v", err)
			}
		}
		acted.Wait(s.T, 2)
		if n := acted.Len(); n != 2 {
			s.Errorf("the plugin has acted %d times for two commits and two rollbacks", n)
		}
	}, "sqlite", "mariadb")
}
