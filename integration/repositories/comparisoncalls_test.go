package repositories

import (
	"context"
	"database/sql"
	"errors"
	"fmt"
	"strings"
	"time"

	"github.com/jackc/pgx/v5/pgtype"
	"gorm.io/gorm"
	"gorm.io/gorm/clause"
)

// sample is a row of the table samples.
type sample struct {
	ID        int64
	Name      string
	Longitude float32 `gorm:"default:null"`
	Amount    float64
	Flag      bool
	Data      []byte
	At        time.Time
}

// handles are the two ways into one transaction.
type handles struct {
	sql  gorm.ConnPool
	gorm *gorm.DB
}

// call is something that a repository does. Its result is printed with its types.
type call struct {
	name string
	only string // a dialect, "mariadb" or "pgx"; empty for all
	run  func(ctx context.Context, h handles) (any, error)
}

func createSamples(db *gorm.DB) error {
	columns := map[string]string{
		"mysql": "id BIGINT AUTO_INCREMENT PRIMARY KEY, longitude FLOAT, data BLOB, at DATETIME(6), bits BIT(12) DEFAULT b'101', big BIGINT UNSIGNED DEFAULT 18446744073709551615," +
			" tiny TINYINT DEFAULT -3, day DATE DEFAULT '2026-03-04', clock TIME(3) DEFAULT '-25:01:02.5', yr YEAR DEFAULT 2026, padded INT(5) ZEROFILL DEFAULT 42, choice ENUM('a', 'b') DEFAULT 'b'",
		"postgres": "id bigint PRIMARY KEY, longitude real, data bytea, at timestamptz, tags text[] DEFAULT '{a,b}', doc jsonb DEFAULT '{\"a\": 1}'",
		"sqlite":   "id integer PRIMARY KEY, longitude real, data blob, at datetime",
	}[db.Name()]
	err := db.Exec("CREATE TABLE samples (" + columns + ", name varchar(50), amount double precision, flag boolean, price decimal(10, 2) DEFAULT 1.50)").Error
	at := time.Date(2026, 3, 4, 5, 6, 7, 123456000, time.UTC)
	return errors.Join(err, db.Create([]sample{
		{ID: 1, Name: "one", Longitude: 116.39713, Amount: 0.1 + 0.2, Flag: true, Data: []byte{0, 255}, At: at},
		{ID: 2, Name: "", Longitude: -1e-7, Amount: 1e300, Data: []byte{}, At: at},
	}).Error)
}

// bind writes the placeholders of a query for the database.
func (h handles) bind(query string) string {
	for i := 1; h.gorm.Name() == "postgres" && strings.Contains(query, "?"); i++ {
		query = strings.Replace(query, "?", fmt.Sprint("$", i), 1)
	}
	return query
}

// readAny returns the columns' types, and every value as the driver gives it.
func readAny(rows *sql.Rows, err error) (any, error) {
	if err != nil {
		return nil, err
	}
	defer rows.Close()
	columns, err := rows.ColumnTypes()
	var all []string
	values := make([]any, len(columns))
	for i, c := range columns {
		all = append(all, fmt.Sprint(c.Name(), " ", c.DatabaseTypeName(), " ", c.ScanType()))
		values[i] = new(any)
	}
	for err == nil && rows.Next() {
		err = rows.Scan(values...)
		for _, v := range values {
			all = append(all, fmt.Sprintf("%T %[1]v", *v.(*any)))
		}
	}
	return all, errors.Join(err, rows.Err())
}

func querying(query string, args ...any) func(context.Context, handles) (any, error) {
	return func(ctx context.Context, h handles) (any, error) {
		return readAny(h.sql.QueryContext(ctx, h.bind(query), args...))
	}
}

func preparing(query string, args ...any) func(context.Context, handles) (any, error) {
	return func(ctx context.Context, h handles) (any, error) {
		stmt, err := h.sql.PrepareContext(ctx, h.bind(query))
		if err != nil {
			return nil, err
		}
		defer stmt.Close() //nolint:errcheck // the rollback reports a broken connection
		first, err := readAny(stmt.QueryContext(ctx, args...))
		second, againErr := readAny(stmt.QueryContext(ctx, args...))
		return []any{first, second}, errors.Join(err, againErr)
	}
}

// executing returns how many rows each statement has changed, and then the result of a query.
func executing(then string, statements ...string) func(context.Context, handles) (any, error) {
	return func(ctx context.Context, h handles) (any, error) {
		var changed []int64
		for _, statement := range statements {
			result, err := h.sql.ExecContext(ctx, statement)
			if err != nil {
				return changed, err
			}
			if n, _ := result.RowsAffected(); !strings.Contains(statement, "SAVEPOINT") { // for that, SQLite repeats an earlier count
				changed = append(changed, n)
			}
		}
		rows, err := querying(then)(ctx, h)
		return []any{changed, rows}, err
	}
}

func scanning[T any](query string, wrap func(*T) any) func(context.Context, handles) (any, error) {
	return func(ctx context.Context, h handles) (any, error) {
		var v T
		err := h.sql.QueryRowContext(ctx, h.bind(query), 1).Scan(wrap(&v))
		return v, err
	}
}

func itself[T any](v *T) any { return v }

func throughPgx[T any](v *T) any { return pgtype.NewMap().SQLScanner(v) }

// thenStored runs gorm calls, and returns what the table then has. The product shows all digits of a FLOAT.
func thenStored(change func(db *gorm.DB) error) func(context.Context, handles) (any, error) {
	return func(ctx context.Context, h handles) (any, error) {
		if err := change(h.gorm); err != nil {
			return nil, err
		}
		return querying("SELECT id, name, longitude * 1e0 AS exact, amount FROM samples ORDER BY id")(ctx, h)
	}
}

func firstAndSave(db *gorm.DB) error {
	var s sample
	if err := db.First(&s).Error; err != nil {
		return err
	}
	s.Name = "changed"
	return db.Save(&s).Error
}

func finding[T any](find func(db *gorm.DB, dest *T) *gorm.DB) func(context.Context, handles) (any, error) {
	return func(_ context.Context, h handles) (any, error) {
		var v T
		err := find(h.gorm, &v).Error
		return v, err
	}
}

type tag string

// failingCalls are those that fail on the plain pool too.
func failingCalls() []string {
	return []string{"Create of a duplicate", "First without a row", "an unknown column", "too many arguments", "a text as a number"}
}

func ordinaryCalls() []call {
	withCache := func(db *gorm.DB) *gorm.DB { return db.Session(&gorm.Session{PrepareStmt: true}) }
	return []call{
		{"First and Save", "", thenStored(firstAndSave)},
		{"First and Save in a session with PrepareStmt", "", thenStored(func(db *gorm.DB) error { return firstAndSave(withCache(db)) })},
		{"First and Save in a nested transaction", "", thenStored(func(db *gorm.DB) error { return db.Transaction(firstAndSave) })},
		{"Create and Save", "", thenStored(func(db *gorm.DB) error {
			s := sample{ID: 3, Longitude: 116.39713, At: time.Unix(1e9, 0)}
			return errors.Join(db.Create(&s).Error, db.Save(&s).Error)
		})},
		{"Updates and Delete", "", thenStored(func(db *gorm.DB) error {
			return errors.Join(db.Model(&sample{ID: 1}).Updates(map[string]any{"amount": gorm.Expr("amount + ?", 1)}).Error, db.Delete(&sample{ID: 2}).Error)
		})},
		{"Create of a duplicate", "", thenStored(func(db *gorm.DB) error { return db.Create(&sample{ID: 1, At: time.Unix(1e9, 0)}).Error })},
		{"Find without arguments", "", finding(func(db *gorm.DB, all *[]sample) *gorm.DB { return db.Order("id").Find(all) })},
		{"Find without arguments, with PrepareStmt", "", finding(func(db *gorm.DB, all *[]sample) *gorm.DB { return withCache(db).Order("id").Find(all) })},
		{"Find into maps", "", finding(func(db *gorm.DB, all *[]map[string]any) *gorm.DB {
			return db.Table("samples").Where("id = ?", 1).Find(all)
		})},
		{"First without a row", "", finding(func(db *gorm.DB, s *sample) *gorm.DB { return db.First(s, 9) })},
		{"First with a lock", "", finding(func(db *gorm.DB, s *sample) *gorm.DB {
			return db.Clauses(clause.Locking{Strength: "UPDATE"}).First(s, 1)
		})},
		{"Count", "", finding(func(db *gorm.DB, n *int64) *gorm.DB {
			return db.Model(&sample{}).Where("id IN ?", []int{1, 2}).Count(n)
		})},
		{"Pluck", "", finding(func(db *gorm.DB, all *[]float32) *gorm.DB {
			return db.Model(&sample{}).Where("id = ?", 1).Pluck("longitude", all)
		})},
		{"every column as any", "", querying("SELECT * FROM samples WHERE id >= ? ORDER BY id", 1)},
		{"every column as any, without arguments", "", querying("SELECT * FROM samples ORDER BY id")},
		{"aggregates as any", "", querying("SELECT count(*), sum(id), avg(price), max(longitude), min(at) FROM samples WHERE id = ?", 1)},
		{"arguments as any", "mysql", querying("SELECT ?, ?, ?, ?, ?", 1, 1.5, "text", true, nil)},
		{"a float argument in a read", "mysql", querying("SELECT FLOOR(100 * ?), price * ? FROM samples WHERE id = 1", 0.29, 1.1)},
		{"a float argument in a write", "mysql", func(ctx context.Context, h handles) (any, error) {
			if _, err := h.sql.ExecContext(ctx, "UPDATE samples SET amount = FLOOR(id * 100 * ?) WHERE id = 1", 0.29); err != nil {
				return nil, err
			}
			return querying("SELECT amount FROM samples WHERE id = 1")(ctx, h)
		}},
		{"no rows", "", querying("SELECT name FROM samples WHERE id = ?", 9)},
		{"an unknown column", "", querying("SELECT missing FROM samples WHERE id = ?", 1)},
		{"too many arguments", "mysql", querying("SELECT name FROM samples WHERE id = ?", 1, 2)},
		{"a prepared query", "", preparing("SELECT * FROM samples WHERE id = ?", 1)},
		{"a prepared query without arguments", "", preparing("SELECT * FROM samples ORDER BY id")},
		{"a prepared query without rows", "", preparing("SELECT name FROM samples WHERE id = ?", 9)},
		{"a number as a string", "", scanning("SELECT longitude FROM samples WHERE id = ?", itself[string])},
		{"a time", "", scanning("SELECT at FROM samples WHERE id = ?", itself[sql.NullTime])},
		{"a text as a number", "", scanning("SELECT name FROM samples WHERE id = ?", itself[int])},
		{"an array", "pgx", scanning("SELECT tags FROM samples WHERE id = ?", itself[[]string])},
		{"SQLScanner", "pgx", scanning("SELECT tags FROM samples WHERE id = ?", throughPgx[[]string])},
		{"SQLScanner for a type that is not registered", "pgx", scanning("SELECT tags FROM samples WHERE id = ?", throughPgx[[]tag])},
		{"rows affected", "", executing("SELECT count(*) FROM samples", "UPDATE samples SET name = 'x'", "DELETE FROM samples WHERE id = 2")},
		{"a savepoint", "", executing("SELECT count(*) FROM samples", "SAVEPOINT mine", "DELETE FROM samples", "ROLLBACK TO SAVEPOINT mine")},
		{"DROP PREPARE", "mysql", executing("SELECT @n", "PREPARE mine FROM 'SET @n = 7'", "EXECUTE mine", "DROP PREPARE mine")},
		{"ANALYZE SELECT", "mariadb", executing("SELECT 1", "ANALYZE SELECT * FROM samples", "ANALYZE FORMAT=JSON SELECT 1")},
		{"ROW_COUNT after a backslash and a semicolon", "mysql", executing("SELECT ROW_COUNT()", `UPDATE samples SET name = 'a\\b; c\n'`)},
		{"ROW_COUNT after an escaped quote and a semicolon", "mysql", executing("SELECT ROW_COUNT()", `UPDATE samples SET name = 'it\'s; so'`)},
		{"ROW_COUNT in a query with arguments", "mysql", func(ctx context.Context, h handles) (any, error) {
			if _, err := h.sql.ExecContext(ctx, "UPDATE samples SET name = ?", "x"); err != nil {
				return nil, err
			}
			return querying("SELECT ROW_COUNT() + ?", 0)(ctx, h)
		}},
		{"COMMIT", "", executing("SELECT 1", "COMMIT", "BEGIN")},
		{"ANALYZE TABLE", "mysql", executing("SELECT 1", "ANALYZE TABLE samples")},
	}
}
