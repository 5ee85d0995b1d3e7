package repositories

import (
	"context"
	"database/sql"
	"errors"
	"fmt"
	"reflect"
	"strings"
	"testing"
	"time"

	entsql "entgo.io/ent/dialect/sql"
	"entgo.io/ent/dialect/sql/sqlgraph"
	"entgo.io/ent/schema/field"
	"github.com/jmoiron/sqlx"
	"github.com/lib/pq"
	"gorm.io/gorm"

	"github.com/capbus/gocap/cap"
	"github.com/capbus/gocap/integration/internal/harness"
	"github.com/capbus/gocap/storage/gormstore"
	"github.com/capbus/gocap/transport/sqlqueue"
)

func TestLibrariesAndDrivers(t *testing.T) {
	t.Parallel()
	eachSite(t, func(s *site) {
		s.start()
		s.libraries()
		s.sameResults()
		s.connections()
	})
}

func (s *site) libraries() {
	x := sqlx.NewDb(s.sql, s.gorm.Name())
	s.commits("sqlx", func(ctx context.Context) error {
		tx := x.MustBeginTx(ctx, nil)
		_, err := tx.NamedExec("INSERT INTO items VALUES (:n)", item{1})
		return errors.Join(err, cap.Publish(ctx, tx, "insert", 2), tx.Commit(), x.GetContext(ctx, &item{}, "SELECT * FROM items"))
	}, 1, 2)

	// These are the calls of ent's generated code.
	ent := entsql.OpenDB(strings.Replace(s.gorm.Name(), "sqlite", "sqlite3", 1), s.sql)
	s.commits("ent", func(ctx context.Context) error {
		id := &sqlgraph.FieldSpec{Column: "n", Type: field.TypeInt, Value: 1}
		update := sqlgraph.NewUpdateSpec("items", []string{"n"}, id)
		update.AddField("n", field.TypeInt, 1)
		return errors.Join(sqlgraph.CreateNode(ctx, ent, sqlgraph.NewCreateSpec("items", id)), sqlgraph.UpdateNode(ctx, ent, update))
	}, 2)

	// sqlc prepares at the start, and uses each statement with or without a transaction.
	prepared, err := s.sql.PrepareContext(s.Context(), x.Rebind("-- name: Add :exec\nINSERT INTO items VALUES (?)"))
	harness.Must(s.T, err)
	defer func() { harness.Must(s.T, prepared.Close()) }()
	s.commits("prepared", s.inTx(func(ctx context.Context, tx *sql.Tx) error {
		_, first := prepared.ExecContext(ctx, 1)
		_, second := tx.StmtContext(ctx, prepared).ExecContext(ctx, 2) //nolint:sqlclosecheck // the commit closes it
		return errors.Join(first, second, tx.Commit())
	}), 1, 2)

	caching := &gorm.Session{PrepareStmt: true, SkipDefaultTransaction: true}
	harness.Must(s.T, s.store.DB().Session(caching).Create(&item{1}).Error)
	s.commits("gorm's cache of statements", func(ctx context.Context) error {
		return s.gorm.Session(caching).WithContext(ctx).Create(&item{2}).Error
	}, 1, 2)

	if s.kind == "own pq" {
		s.commits("COPY", s.inTx(func(_ context.Context, tx *sql.Tx) error {
			stmt, err := tx.Prepare("COPY items (n) FROM STDIN")
			if err != nil {
				return err
			}
			_, row := stmt.Exec(1)
			_, flush := stmt.Exec()
			return errors.Join(row, flush, stmt.Close(), tx.Commit()) //nolint:sqlclosecheck // it must precede the commit
		}), 1)
	}
}

// sameResults compares values, column types and errors with those of the plain pool.
func (s *site) sameResults() {
	query := "SELECT 1 AS a, 1.5 AS b, ? AS c, NULL AS d, x'00ff' AS e"
	var argument any = "text"
	if s.is("postgres") {
		query = `SELECT 1, 1.5, 0.1::float8, 0.1::float4, NULL, true, ''::bytea, '{}'::jsonb, '2020-01-02'::date, '2020-01-02 03:04Z'::timestamptz, $1::bigint[]`
		argument = []int64{1, 2}
		if s.kind == "own pq" {
			argument = pq.Array(argument)
		}
	}
	observe := func(ctx context.Context, db *sql.DB) string {
		row := sqlx.NewDb(db, "").QueryRowxContext(ctx, query, argument)
		types, _ := row.ColumnTypes()
		values, err := row.SliceScan()
		seen := fmt.Sprintf("%v %#v", err, values)
		for _, c := range types {
			seen += fmt.Sprint(c.Name(), c.DatabaseTypeName(), c.ScanType())
		}
		if !s.is("postgres") {
			result, _ := db.ExecContext(ctx, "REPLACE INTO serials VALUES (7)")
			seen += fmt.Sprint(result.LastInsertId())
		}
		_, err = db.ExecContext(ctx, "INSERT INTO items VALUES (1), (1)")
		return seen + reflect.TypeOf(err).String()
	}
	column := "integer PRIMARY KEY"
	if s.is("mysql") {
		column += " AUTO_INCREMENT"
	}
	harness.Must(s.T, s.gorm.Exec("CREATE TABLE serials (n "+column+")").Error)
	plain, err := s.store.DB().DB()
	harness.Must(s.T, err)
	want := observe(s.Context(), plain)
	compare := func(ctx context.Context) error {
		if got := observe(ctx, s.sql); got != want || !strings.HasPrefix(got, "<nil>") {
			s.Errorf("\n got %s\nwant %s", got, want)
		}
		return errPlanned
	}
	_ = compare(s.Context())
	s.fails("results", "planned", compare)
}

func (s *site) connections() {
	ctx := s.Context()
	conn, err := s.sql.Conn(ctx)
	harness.Must(s.T, err)
	_, err = conn.ExecContext(ctx, "CREATE TEMPORARY TABLE mine (n integer)")
	harness.Must(s.T, err)
	s.refused("another connection", s.sql.QueryRowContext(ctx, "SELECT count(*) FROM mine").Scan(new(int)), "mine")
	harness.Must(s.T, conn.QueryRowContext(ctx, "SELECT count(*) FROM mine").Scan(new(int)))
	if !s.is("sqlite") { // there it has the only write connection
		s.fails("earlier connection", "NoTx", func(ctx context.Context) error { return insert(ctx, conn, 1) })
	}
	harness.Must(s.T, errors.Join(conn.Close(), s.sql.PingContext(ctx)))

	s.commits("Conn", func(inHandler context.Context) error {
		conn, err := s.sql.Conn(inHandler)
		if err != nil {
			return err
		}
		return errors.Join(insert(inHandler, conn, 1), insert(ctx, conn, 2), conn.Close())
	}, 1, 2)
	harness.Must(s.T, s.gorm.Transaction(func(tx *gorm.DB) error { return tx.Find(&[]item{}).Error }, &sql.TxOptions{ReadOnly: true}))
}

func TestLimitsOfAStatement(t *testing.T) {
	t.Parallel()
	eachSite(t, func(s *site) {
		s.start()
		large := func(ctx context.Context, _ cap.Tx) error {
			return s.sql.QueryRowContext(ctx, "SELECT repeat('x', 1 << 20) FROM generate_series(1, 65)").Scan(new(string))
		}
		harness.Must(s.T, large(s.Context(), nil))
		s.refused("large result", s.bus.InTx(s.Context(), large), "64 MiB")
		s.fails("ignored timeout", "a statement was cancelled", func(ctx context.Context) error {
			err := insert(ctx, s.sql, 1)
			for insert(ctx, s.sql, int(time.Now().UnixMicro()%1e9)) == nil { // until the timeout has hit a running write
				short, cancel := context.WithTimeout(ctx, 50*time.Millisecond)
				_, _ = s.sql.ExecContext(short, "INSERT INTO items SELECT 0 FROM pg_sleep(2)")
				cancel()
			}
			return err
		})
	}, "postgres", "pgx")
}

func TestStoresAndQueuesRefuseThePool(t *testing.T) {
	t.Parallel()
	s := newSite(t, "sqlite")
	unusable := gormstore.New(s.gorm, gormstore.Config{})
	defer func() { harness.Must(t, unusable.Close()) }()
	s.refused("store", unusable.Validate(), "plain pool")
	s.refused("its gorm handle", unusable.ContextDB().Create(&item{1}).Error, "plain pool")
	s.refused("its SQL handle", unusable.ContextSQLDB().Ping(), "plain pool")
	queue := sqlqueue.New(sqlqueue.Config{DB: s.sql})
	defer func() { _ = queue.Close() }()
	s.refused("queue", queue.Validate(), "plain pool")
}
