package repositories

import (
	"context"
	"database/sql"
	"database/sql/driver"
	"encoding/json"
	"errors"
	"fmt"
	"net/netip"
	"reflect"
	"strings"
	"testing"
	"time"
	"uuid"

	"github.com/jackc/pgx/v5"
	"github.com/jackc/pgx/v5/pgtype"
	"github.com/jackc/pgx/v5/pgxpool"
	"github.com/jackc/pgx/v5/stdlib"
	gormpostgres "gorm.io/driver/postgres"
	"gorm.io/gorm"

	"github.com/capbus/gocap/cap"
	"github.com/capbus/gocap/integration/internal/harness"
	"github.com/capbus/gocap/internal/testkit/testenv"
	"github.com/capbus/gocap/storage/gormstore"
	"github.com/capbus/gocap/storage/pgxstore"
	"github.com/capbus/gocap/transport/memqueue"
)

type queryer interface {
	QueryContext(ctx context.Context, query string, args ...any) (*sql.Rows, error)
}

// sameAsPlain compares the lines that observe returns for the plain pool with those for ContextSQLDB,
// outside and inside a handler. It returns those for the plain pool.
func (s *site) sameAsPlain(observe func(ctx context.Context, db queryer) []string) []string {
	plain, err := s.store.DB().DB()
	harness.Must(s.T, err)
	want := observe(s.Context(), plain)
	compare := func(ctx context.Context, where string, db queryer) {
		for i, got := range observe(ctx, db) {
			if got != want[i] {
				s.Errorf("%s:\n got %s\nwant %s", where, got, want[i])
			}
		}
	}
	inTx := func(where string) work {
		return s.inTx(func(ctx context.Context, tx *sql.Tx) error {
			compare(ctx, where, tx)
			return tx.Commit()
		})
	}
	compare(s.Context(), "outside a handler", s.sql)
	harness.Must(s.T, inTx("in a repository's transaction")(s.Context()))
	s.handle("run", func(ctx context.Context) error {
		compare(ctx, "in a handler", s.sql)
		return inTx("in a savepoint")(ctx)
	})
	s.expect("comparison", "")
	return want
}

// scanned returns the description of an expression's column, and the outcome of scanning it into a new value of a type.
// The column has neighbours, to show that they do not disturb it.
func scanned(ctx context.Context, db queryer, expression string, into reflect.Type, args ...any) string {
	rows, err := db.QueryContext(ctx, "SELECT 'left' AS a, "+expression+" AS b, 7 AS c", args...)
	if err != nil {
		return "query: " + err.Error()
	}
	defer rows.Close()
	columns, err := rows.ColumnTypes()
	if err != nil {
		return "columns: " + err.Error()
	}
	column := columns[1]
	seen := fmt.Sprintf("%s into %v: %s %v, %s, %s, %s: ", expression, into, column.DatabaseTypeName(), column.ScanType(),
		fmt.Sprint(column.Length()), fmt.Sprint(column.DecimalSize()), fmt.Sprint(column.Nullable()))
	for rows.Next() {
		var left sql.RawBytes
		var right int
		dest := reflect.New(into)
		if err := rows.Scan(&left, dest.Interface(), &right); err != nil {
			seen += "refused"
			continue
		}
		value := reflect.Indirect(dest.Elem())
		if value.IsValid() {
			seen += fmt.Sprintf("%s %T %v %d", left, value.Interface(), value.Interface(), right)
		}
	}
	return fmt.Sprint(seen, "; ", rows.Err())
}

type (
	label string
	pair  struct {
		N    int
		Text string
	}
)

func TestScanningIsThatOfThePlainPool(t *testing.T) {
	t.Parallel()
	const id = "'0198a1b2-c3d4-7e5f-8a6b-7c8d9e0f1a2b'"
	destinations := []any{
		new(any), new(string), new(*string), new(label), new([]byte), new(int64), new(uint64), new(float64), new(bool), new(time.Time),
		new(sql.NullString), new(sql.Null[uuid.UUID]), new(uuid.UUID), new(*uuid.UUID), new(json.RawMessage),
		new([]int64), new(*[]int64), new([][]int32), new([]string), new([]uuid.UUID), new(map[string]any), new(pair), new(time.Duration),
		new(netip.Prefix), new(pgtype.Range[int32]), new(pgtype.FlatArray[byte]), new(pgtype.Array[int64]), new(pgtype.PreallocBytes),
	}
	eachSite(t, func(s *site) {
		s.start()
		expressions := []string{"1", "1.5", "''", id, "x''", "x'00ff'", "18446744073709551615"}
		placeholder := "?"
		special := []string{"NULL"}
		if s.is("postgres") {
			placeholder = "$1::uuid"
			special = []string{"NULL::int8[]", "'infinity'::date"}
			harness.Must(s.T, s.gorm.Exec("CREATE TYPE mood AS ENUM ('calm')").Error)
			expressions = []string{
				"1::int2", "1::int8", "true", "0.1::float4", "0.1::float8", "''", "''::bytea", `'\x00ff'::bytea`, id + "::uuid",
				"'a'::varchar(20)", "'a'::varchar", "'a'::char(3)", "B'1'::varbit(5)", "1.5::numeric(9, 2)", "1.5", "26::oid", "'5'::xid", "'5'::cid",
				"'2020-01-02'::date", "'2020-01-02 03:04'::timestamp(3)", "'2020-01-02 03:04Z'::timestamptz", "'03:04'::time(0)",
				"'1 hour'::interval", "'1 hour'::interval(2)", "'1 day'::interval day", `'{"N": 1}'::jsonb`, "'[1, 2]'::json", "'<a/>'::xml",
				"ARRAY[1, 2]", "'{}'::int8[]", "ARRAY[1, NULL]", "ARRAY[[1], [2]]", `ARRAY['a,"b', '']`, "ARRAY[" + id + "::uuid]",
				"int4range(1, 5)", "'10.0.0.0/8'::cidr", "ROW(1, 'a')", "'calm'::mood", "ARRAY['calm'::mood]",
			}
		}
		plain := s.sameAsPlain(func(ctx context.Context, db queryer) (seen []string) {
			for _, expression := range expressions {
				for _, dest := range destinations {
					seen = append(seen, scanned(ctx, db, expression, reflect.TypeOf(dest).Elem()))
				}
			}
			// These get only destinations that fit. For the others, pgx tries its codecs on a NULL in a random order,
			// and a handler can scan an infinite date into byte slices that the plain pool refuses.
			for _, expression := range special {
				for _, dest := range []any{new(any), new(string), new(*string), new(pgtype.Date), new([]int64), new(*[]int64)} {
					seen = append(seen, scanned(ctx, db, expression, reflect.TypeOf(dest).Elem()))
				}
			}
			return append(seen, scanned(ctx, db, placeholder, reflect.TypeFor[uuid.UUID](), uuid.MustParse(strings.Trim(id, "'"))))
		})
		scansArrays := strings.Contains(strings.Join(plain, ""), "left []int64 [1 2] 7")
		if scansArrays != (s.is("postgres") && s.kind != "own pq") {
			s.Errorf("the plain pool scans arrays: %t", scansArrays)
		}
	}, append(harness.Kinds(), "pgx", "own pq", "own wrapper", "own mariadb", "own sqlite")...)
}

// Each connection knows the application's types. The goroutines show whether results share the codec of an enum.
func TestScanningOfRegisteredTypes(t *testing.T) {
	t.Parallel()
	for _, kind := range []string{"own gorm", "traced driver", "pgx"} {
		t.Run(kind, func(t *testing.T) {
			t.Parallel()
			s := siteWithTypes(t, kind)
			s.start()
			plain := s.sameAsPlain(func(ctx context.Context, db queryer) []string {
				return []string{
					scanned(ctx, db, "ROW(1, 'calm')::pair", reflect.TypeFor[pair]()),
					scanned(ctx, db, "ARRAY[ROW(1, 'calm')::pair]", reflect.TypeFor[[]pair]()),
					scanned(ctx, db, "ARRAY['calm'::mood]", reflect.TypeFor[[]label]()),
					scanned(ctx, db, "ARRAY['2020-01-02 03:04'::timestamp]", reflect.TypeFor[[]time.Time]()),
					scanned(ctx, db, `ARRAY['paid'::"OrderStatus"]`, reflect.TypeFor[[]label]()),
					scanned(ctx, db, `ROW(1, 'paid')::"OrderLine"`, reflect.TypeFor[pair]()),
				}
			})
			if seen := strings.Join(plain, ""); strings.Count(seen, "left") != len(plain) {
				t.Errorf("the plain pool has not scanned all: %s", seen)
			}
			s.commits("goroutines", func(ctx context.Context) error {
				return together(8, func(int) error {
					return s.sql.QueryRowContext(ctx, "SELECT ARRAY['calm', 'cross']::mood[]").Scan(new([]string))
				})
			})
		})
	}
}

// tracingConnector wraps pgx's connections, as a driver for tracing does.
type tracingConnector struct {
	driver.Connector

	hides bool
}

type (
	tracedConn  struct{ *stdlib.Conn }
	privateConn = stdlib.Conn
	hidingConn  struct{ *privateConn }
)

func (c tracingConnector) Driver() driver.Driver {
	return struct{ driver.Driver }{c.Connector.Driver()}
}

func (c tracingConnector) Connect(ctx context.Context) (driver.Conn, error) {
	conn, err := c.Connector.Connect(ctx)
	if err != nil {
		return nil, err
	}
	if c.hides {
		return hidingConn{conn.(*stdlib.Conn)}, nil
	}
	return tracedConn{conn.(*stdlib.Conn)}, nil
}

func TestScanningWithoutTheTypeNamesTheRemedy(t *testing.T) {
	t.Parallel()
	for kind, c := range map[string]struct {
		expression string
		dest       any
		remedy     string
	}{
		"hidden driver": {"ARRAY[1]", new([]int), "SQLScanner"},
		"own gorm":      {`ROW('1')::"Twin"`, new(struct{ N string }), "differ in more than their case"},
	} {
		t.Run(kind, func(t *testing.T) {
			t.Parallel()
			s := siteWithTypes(t, kind)
			s.start()
			s.commits("scan", func(ctx context.Context) error {
				s.refused("scan", s.sql.QueryRowContext(ctx, "SELECT "+c.expression).Scan(c.dest), c.remedy)
				return s.sql.QueryRowContext(ctx, "SELECT gen_random_uuid(), ARRAY[1]").Scan(new(uuid.UUID), pgtype.NewMap().SQLScanner(new([]int)))
			})
		})
	}
}

func TestScanningBeforeStartOnAFullPlainPoolNamesTheRemedy(t *testing.T) {
	t.Parallel()
	testenv.Full(t) // it waits for a connection in vain
	s := siteWithTypes(t, "own gorm")
	plain, err := s.store.DB().DB()
	harness.Must(t, err)
	plain.SetMaxOpenConns(1)
	tx, err := plain.BeginTx(t.Context(), nil)
	harness.Must(t, err)
	s.refused("scan", s.sql.QueryRowContext(cap.ContextWithTx(t.Context(), tx), "SELECT ARRAY[1]").Scan(new([]int)), "second connection")
	harness.Must(t, tx.Commit())
}

func siteWithTypes(t *testing.T, kind string) *site {
	t.Helper()
	cfg, err := pgxpool.ParseConfig(harness.NewPostgres(t))
	harness.Must(t, err)
	conn, err := pgx.ConnectConfig(t.Context(), cfg.ConnConfig)
	harness.Must(t, err)
	_, err = conn.Exec(t.Context(), `CREATE TYPE mood AS ENUM ('calm', 'cross'); CREATE TYPE pair AS (n integer, mood mood);
		CREATE TYPE "OrderStatus" AS ENUM ('paid'); CREATE TYPE "OrderLine" AS (n integer, status "OrderStatus");
		CREATE TYPE twin AS (n integer); CREATE TYPE "Twin" AS (n text)`)
	harness.Must(t, errors.Join(err, conn.Close(t.Context())))
	cfg.AfterConnect = func(ctx context.Context, conn *pgx.Conn) error {
		types, err := conn.LoadTypes(ctx, []string{"mood", "_mood", "pair", "_pair", `"OrderStatus"`, `"_OrderStatus"`, `"OrderLine"`, "twin", `"Twin"`})
		conn.TypeMap().RegisterTypes(types)
		zoned := &pgtype.TimestampCodec{ScanLocation: time.FixedZone("east", 8*60*60)} // as gorm does for a DSN with TimeZone
		conn.TypeMap().RegisterType(&pgtype.Type{Name: "timestamp", OID: pgtype.TimestampOID, Codec: zoned})
		return err
	}
	s := &site{T: t, kind: kind}
	if kind == "pgx" {
		s.pgx, err = pgxpool.NewWithConfig(t.Context(), cfg)
		harness.Must(t, err)
		t.Cleanup(s.pgx.Close)
		s.store = pgxstore.New(s.pgx, pgxstore.Config{})
	} else {
		connector := stdlib.GetConnector(*cfg.ConnConfig, stdlib.OptionAfterConnect(cfg.AfterConnect))
		if kind != "own gorm" {
			connector = tracingConnector{connector, kind == "hidden driver"}
		}
		pool := sql.OpenDB(connector)
		t.Cleanup(func() { harness.Must(t, pool.Close()) })
		s.store = storeOn(t, gormpostgres.New(gormpostgres.Config{Conn: pool}))
	}
	s.prepare()
	return s
}

// The server sends the columns first, so that only the step to a row reports the error.
func TestDeadlockAtALaterRowEndsTheTransaction(t *testing.T) {
	t.Parallel()
	s := newSite(t, "mariadb")
	s.start()
	harness.Must(t, s.gorm.Exec(`CREATE FUNCTION only_one(n integer) RETURNS integer DETERMINISTIC BEGIN
		IF n > 1 THEN SIGNAL SQLSTATE '40001' SET MYSQL_ERRNO = 1213; END IF; RETURN n; END`).Error)
	handle := gormstore.Handle(func(_ context.Context, tx *gorm.DB, _ int) error {
		var numbers []int
		s.refused("read", tx.Raw("SELECT only_one(n) FROM (SELECT 1 AS n UNION ALL SELECT 2) AS t").Scan(&numbers).Error, "1213")
		s.refused("write after it", tx.Create(&item{1}).Error, "transaction conflict")
		return errPlanned
	})
	s.fails("ignored", "planned", func(ctx context.Context) error { return handle(ctx, 0) })
}

func TestScanningAnArrayNeedsNoSecondConnection(t *testing.T) {
	t.Parallel()
	s := newSite(t, "own wrapper")
	s.start()
	plain, err := s.store.DB().DB()
	harness.Must(t, err)
	harness.Must(t, s.bus.InTx(t.Context(), func(ctx context.Context, _ cap.Tx) error {
		harness.Must(t, insert(ctx, s.sql, 1))
		plain.SetMaxOpenConns(1)
		defer plain.SetMaxOpenConns(0)
		return s.sql.QueryRowContext(ctx, "SELECT array_agg(n) FROM items").Scan(new([]int))
	}))
}

func TestScanningBeforeStartNeedsNoSecondConnection(t *testing.T) {
	t.Parallel()
	for name, run := range map[string]func(ctx context.Context, s *site, f work) error{
		"InTx": func(ctx context.Context, s *site, f work) error {
			bus, err := cap.New(cap.Options{Storage: s.store, Transport: memqueue.New(memqueue.Config{})})
			harness.Must(s.T, err)
			return bus.InTx(ctx, func(ctx context.Context, _ cap.Tx) error { return f(ctx) })
		},
		"BeginTx": func(ctx context.Context, s *site, f work) error {
			tx, err := s.sql.BeginTx(ctx, nil)
			harness.Must(s.T, err)
			return errors.Join(f(cap.ContextWithTx(ctx, tx)), tx.Commit())
		},
	} {
		t.Run(name, func(t *testing.T) {
			t.Parallel()
			s := siteWithTypes(t, "own gorm")
			plain, err := s.store.DB().DB()
			harness.Must(t, err)
			plain.SetMaxOpenConns(1)
			ctx, cancel := context.WithTimeout(t.Context(), 15*time.Second)
			defer cancel()
			harness.Must(t, run(ctx, s, func(ctx context.Context) error {
				return s.sql.QueryRowContext(ctx, "SELECT gen_random_uuid(), ARRAY[1]").Scan(new(uuid.UUID), new([]int))
			}))
		})
	}
}
