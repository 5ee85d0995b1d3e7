package tx

import (
	"context"
	"database/sql"
	"errors"
	"fmt"
	"math/rand/v2"
	"slices"
	"strings"
	"testing"
	"time"

	"gorm.io/gorm"

	"github.com/capbus/gocap/cap"
	"github.com/capbus/gocap/integration/internal/harness"
	"github.com/capbus/gocap/internal/testkit/testenv"
	"github.com/capbus/gocap/storage/gormstore"
	"github.com/capbus/gocap/storage/mysql"
	"github.com/capbus/gocap/storage/postgres"
	"github.com/capbus/gocap/transport/memqueue"
)

// slowly makes one INSERT into the outbox take about a second, unless it is interrupted.
const slowly = `CREATE TRIGGER slowly BEFORE INSERT ON cap_published WHEN NEW.name = 'slow' BEGIN
	SELECT max(x) FROM (WITH RECURSIVE c(x) AS (SELECT 1 UNION ALL SELECT x + 1 FROM c WHERE x < 2000000) SELECT x FROM c); END`

// TestMessageFollowsItsRowWheneverTheContextEnds: a message is sent if, and only if, the row of
// its transaction is there, whatever the commit returned.
func TestMessageFollowsItsRowWheneverTheContextEnds(t *testing.T) {
	t.Parallel()
	testenv.Full(t)
	var j harness.Journal
	s := harness.StartShop(t, harness.SQLitePath(t), harness.WithSubscriptions(harness.Subscribe("#", func(ctx context.Context, o harness.Order) error { return j.Handle(ctx, o.ID) })))
	harness.Must(t, s.Store.DB().Exec(slowly).Error)
	write := func(topic, id string, moment func(when string, cancel func())) error {
		ctx, cancel := context.WithCancel(t.Context())
		defer cancel()
		tx := s.Store.DB().WithContext(ctx).Begin()
		if tx.Error != nil {
			return tx.Error
		}
		defer tx.Rollback() // after the commit it does nothing
		if err := tx.Exec("INSERT INTO orders VALUES (?)", id).Error; err != nil {
			return err
		}
		moment("before publish", cancel)
		if err := s.Bus.Publish(ctx, tx, topic, harness.Order{ID: id}); err != nil {
			return err
		}
		moment("before commit", cancel)
		err := tx.Commit().Error
		moment("after commit", cancel)
		return err
	}
	at := func(moment string) func(string, func()) {
		return func(when string, cancel func()) {
			if when == moment {
				cancel()
			}
		}
	}
	during := func(moment string, wait time.Duration) func(string, func()) {
		return func(when string, cancel func()) {
			if when == moment {
				time.AfterFunc(wait, cancel)
			}
		}
	}
	for _, moment := range []string{"before publish", "before commit"} {
		if err := write("t", moment, at(moment)); err == nil {
			t.Errorf("%s: no error", moment)
		}
	}
	if err := write("slow", "during publish", during("before publish", 20*time.Millisecond)); err == nil {
		t.Error("during publish: no error of publish or commit")
	}
	harness.Must(t, write("t", "after commit", at("after commit")))
	outcomes := map[bool]int{}
	for i := range 100 {
		wait := time.Duration(rand.IntN(100)) * time.Microsecond //nolint:gosec // any moment of the commit
		outcomes[write("t", fmt.Sprint("during commit ", i), during("before commit", wait)) == nil]++
	}
	t.Logf("commits reported as successful: %d, failed: %d", outcomes[true], outcomes[false])
	harness.WaitIdle(t, s.Store.DB())
	there := harness.Strings(t, s.Store.DB(), "SELECT id FROM orders")
	j.Exactly(t, there)
	if len(there) < outcomes[true]+1 || !slices.Contains(there, "after commit") {
		t.Errorf("%d orders, of %d reported as committed", len(there), outcomes[true]+1)
	}
	for _, moment := range []string{"before publish", "during publish", "before commit"} {
		if slices.Contains(there, moment) {
			t.Errorf("the order whose context ended %s is there", moment)
		}
	}
}

// TestWrongTransaction: each is refused with an error that says what was given
// and what is accepted, and no SQL runs: the transaction beside stays usable.
func TestWrongTransaction(t *testing.T) {
	t.Parallel()
	testenv.Slow(t)
	s, err := harness.NewShop(t.Context(), harness.SQLitePath(t))
	harness.Must(t, err)
	t.Cleanup(func() { _ = s.Store.Close() })
	db, err := s.Store.DB().DB()
	harness.Must(t, err)
	finished := s.Store.DB().Begin()
	finished.Commit()
	doneSQL, err := db.Begin() //nolint:noctx // the short form is what is tested
	harness.Must(t, err)
	harness.Must(t, doneSQL.Rollback())
	var nilGorm *gorm.DB
	var nilTx *sql.Tx
	tx := s.Store.DB().Begin()
	broken := tx.Session(&gorm.Session{})
	_ = broken.AddError(errors.New("an earlier statement failed"))
	for _, c := range []struct {
		name     string
		tx       any
		is       error
		wantText []string
	}{
		{"nil", nil, cap.ErrNoTx, []string{"nil", "cap.NoTx"}},
		{"nil *gorm.DB", nilGorm, cap.ErrNoTx, []string{"*gorm.DB", "cap.NoTx"}},
		{"nil *sql.Tx", nilTx, cap.ErrNoTx, []string{"*sql.Tx", "cap.NoTx"}},
		{"*sql.DB", db, nil, []string{"*sql.DB", "*sql.Tx", "*gorm.DB"}},
		{"*gorm.DB outside", s.Store.DB(), nil, []string{"*gorm.DB", "transaction"}},
		{"finished *gorm.DB", finished, sql.ErrTxDone, []string{"ended"}},
		{"finished *sql.Tx", doneSQL, sql.ErrTxDone, []string{"ended"}},
		{"*gorm.DB with an error", broken, nil, []string{"an earlier statement failed"}},
		{"*gorm.DB in DryRun", tx.Session(&gorm.Session{DryRun: true}), nil, []string{"DryRun"}},
		{"a string", "tx", nil, []string{"string", "*sql.Tx", "*gorm.DB"}},
	} {
		err := s.Bus.Publish(t.Context(), c.tx, "order.placed", harness.Order{ID: "x"})
		if err == nil || c.is != nil && !errors.Is(err, c.is) {
			t.Errorf("%s: %v, want %v", c.name, err, c.is)
			continue
		}
		for _, word := range append(c.wantText, "cap: publish order.placed: ") {
			if !strings.Contains(err.Error(), word) {
				t.Errorf("%s: %q does not say %q", c.name, err, word)
			}
		}
	}
	if err := errors.Join(s.Write(t.Context(), tx, "usable"), tx.Commit().Error); err != nil {
		t.Errorf("the transaction beside cannot be used any more: %v", err)
	}
	if got := harness.Strings(t, s.Store.DB(), "SELECT id FROM orders"); len(got) != 1 || harness.Int(t, s.Store.DB(), "SELECT count(*) FROM cap_published") != 1 {
		t.Errorf("rows after all: %q", got)
	}
}

// TestTransactionOfAnotherDatabaseKindIsRefused: a program with two databases gives the
// transaction of one to the bus that stands on the other. That is an error, and the
// transaction stays its owner's: nothing of it is committed, nor rolled back, by the
// bus.
func TestTransactionOfAnotherDatabaseKindIsRefused(t *testing.T) {
	t.Parallel()
	testenv.Slow(t)
	sites := map[string]*site{}
	for _, db := range databases() {
		s := db.make(t)
		s.serve(t)
		sites[db.name] = s
	}
	for on, s := range sites {
		for of, other := range sites {
			if on != of {
				s.refusesTxOf(t, other, "bus on "+on+" *sql.Tx of "+of)
				s.refusesGormOf(t, other, "bus on "+on+" gorm of "+of)
			}
		}
		if came := s.handled.of("order.placed"); len(came) != 0 {
			t.Errorf("bus on %s: %d messages came", on, len(came))
		}
	}
}

// refusesTxOf: the kind is seen by the answer to a statement.
func (s *site) refusesTxOf(t *testing.T, other *site, what string) {
	t.Helper()
	tx, err := other.db.BeginTx(t.Context(), nil)
	harness.Must(t, err)
	_, err = tx.ExecContext(t.Context(), insertOf(what))
	harness.Must(t, err)
	if err := s.bus.Publish(t.Context(), tx, "order.placed", harness.Order{}); err == nil {
		t.Errorf("%s: the message was published", what)
	}
	if !other.errorAbortsTx { // what it holds is there still
		var n int
		harness.Must(t, tx.QueryRowContext(t.Context(), countOf(what)).Scan(&n))
		if n != 1 {
			t.Errorf("%s: the transaction was rolled back", what)
		}
	}
	harness.Must(t, tx.Rollback())
	other.wantNone(t, what)
}

// refusesGormOf: it is refused before SQL, so the transaction goes on.
func (s *site) refusesGormOf(t *testing.T, other *site, what string) {
	t.Helper()
	err := other.openGORM(t, gorm.Config{}).WithContext(t.Context()).Transaction(func(tx *gorm.DB) error {
		harness.Must(t, tx.Exec(insertOf(what)).Error)
		err := s.bus.Publish(t.Context(), tx, "order.placed", harness.Order{})
		harness.Must(t, tx.Exec(insertOf(what+" 2")).Error)
		return err
	})
	wantText := "the transaction is on " + other.store.DB().Name() + ", but the bus stores its messages on " + s.store.DB().Name()
	if err == nil || !strings.Contains(err.Error(), wantText) {
		t.Errorf("%s: %v, want an error that says %q", what, err, wantText)
	}
	other.wantNone(t, what)
	other.wantNone(t, what+" 2")
}

// wantNone fails if the application's table has the row.
func (s *site) wantNone(t *testing.T, id string) {
	t.Helper()
	var n int
	harness.Must(t, s.db.QueryRowContext(t.Context(), countOf(id)).Scan(&n))
	if n != 0 {
		t.Errorf("%s: its row is there, though the transaction was rolled back", id)
	}
}

func insertOf(id string) string { return "INSERT INTO orders VALUES ('" + id + "')" }
func countOf(id string) string  { return "SELECT count(*) FROM orders WHERE id = '" + id + "'" }

// TestPublishingBetweenRows of a query of the same transaction: only SQLite allows another
// statement there. Elsewhere the error says what to do.
func TestPublishingBetweenRows(t *testing.T) {
	t.Parallel()
	testenv.Slow(t)
	eachSite(t, databases(), func(t *testing.T, s *site) {
		t.Helper()
		s.serve(t)
		s.exec(t, insertOf("1"), insertOf("2"))
		tx, err := s.db.BeginTx(t.Context(), nil)
		harness.Must(t, err)
		defer tx.Rollback()
		rows, err := tx.QueryContext(t.Context(), "SELECT id FROM orders")
		harness.Must(t, err)
		defer rows.Close()
		if !rows.Next() {
			t.Fatal(rows.Err())
		}
		err = s.bus.Publish(t.Context(), tx, "order.placed", harness.Order{})
		if (err == nil) != s.singleWriter || err != nil && !strings.Contains(err.Error(), "rows of a query in this transaction are still open") {
			t.Error(err)
		}
	})
}

// A transaction that chooses another schema, and leaves the session there: messages go to
// the tables of Config.Schema, though there are others of that name.
func TestSchemaChangeInTransactionDoesNotRedirectMessages(t *testing.T) {
	t.Parallel()
	testenv.Slow(t)
	quiet := harness.QuietGORM()
	onPostgres, onMariaDB, tenant := harness.NewPostgres(t), harness.NewMariaDB(t), harness.NewMariaDB(t)
	pg := func(schema string) (*gormstore.Store, error) {
		return postgres.Open(onPostgres, postgres.Config{Schema: schema, MaxConns: 6, GORM: quiet})
	}
	maria := func(schema string) (*gormstore.Store, error) {
		return mysql.Open(onMariaDB.FormatDSN(), mysql.Config{Schema: schema, MaxConns: 6, GORM: quiet})
	}
	for name, on := range map[string]struct {
		open                 func(schema string) (*gormstore.Store, error)
		ours, theirs, choose string
	}{
		"postgres": {pg, "public", "tenant", "SET search_path = "},
		"mariadb":  {maria, onMariaDB.DBName, tenant.DBName, "USE "},
	} {
		t.Run(name, func(t *testing.T) {
			t.Parallel()
			stores := map[string]*gormstore.Store{}
			for _, schema := range []string{on.ours, on.theirs} {
				s, err := on.open(schema)
				harness.Must(t, err)
				t.Cleanup(func() { harness.Must(t, s.Close()) })
				harness.Must(t, s.DB().Exec("CREATE SCHEMA IF NOT EXISTS "+schema).Error)
				harness.Must(t, s.Migrate(t.Context()))
				stores[schema] = s
			}
			var handled harness.Journal
			bus := harness.StartBus(t, stores[on.ours], memqueue.New(memqueue.Config{}), harness.WithSubscriptions(harness.Subscribe("a", handled.Handle)))
			harness.Concurrently(30, 5, func(i int) {
				err := stores[on.ours].DB().WithContext(t.Context()).Transaction(func(tx *gorm.DB) error {
					if err := tx.Exec(on.choose + on.theirs).Error; err != nil {
						return err
					}
					return bus.Publish(t.Context(), tx, "a", fmt.Sprint(i))
				})
				if err != nil {
					t.Error(err)
				}
			})
			handled.Wait(t, 30)
		})
	}
}
