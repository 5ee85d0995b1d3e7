package postgres_test

import (
	"context"
	"errors"
	"os"
	"os/exec"
	"slices"
	"strings"
	"sync"
	"testing"
	"time"

	"github.com/jackc/pgx/v5"
	"gorm.io/gorm"
	"gorm.io/gorm/schema"

	"github.com/capbus/gocap/storage"
	"github.com/capbus/gocap/storage/gormstore"
	"github.com/capbus/gocap/storage/internal/sqltest"
	"github.com/capbus/gocap/storage/postgres"
)

// startAt opens a store, makes the tables and joins, as the start of a bus does.
func startAt(ctx context.Context, dsn string) error {
	s, err := postgres.Open(dsn, postgres.Config{MaxConns: 2})
	if err != nil {
		return err
	}
	if err = s.Migrate(ctx); err == nil {
		_, err = s.Join(ctx, storage.Instance{Box: storage.Outbox, Version: sqltest.Version, Lease: time.Minute})
	}
	return errors.Join(err, s.Close())
}

// TestManyStartAtOnceOnAnEmptyDatabase, some of them processes of their own: each
// makes the tables, or waits for them, and can work at once.
func TestManyStartAtOnceOnAnEmptyDatabase(t *testing.T) {
	t.Parallel()
	const starters, processes = 20, 3
	dsn := newDatabase(t)
	var wg sync.WaitGroup
	for range starters {
		wg.Go(func() {
			if err := startAt(t.Context(), dsn); err != nil {
				t.Error(err)
			}
		})
	}
	for range processes {
		wg.Go(func() {
			cmd := exec.CommandContext(t.Context(), os.Args[0]) //nolint:gosec // this program itself
			cmd.Env = append(os.Environ(), childDSN+"="+dsn)
			if out, err := cmd.CombinedOutput(); err != nil {
				t.Errorf("%v: %s", err, out)
			}
		})
	}
	wg.Wait()
	s := open(t, dsn, quiet())
	must(t, s.Check(t.Context()))
	if n := sqltest.Count(t, s, `SELECT count(*) FROM cap_instances`); n != starters+processes {
		t.Errorf("%d instances", n)
	}
	list, err := s.Migrations()
	must(t, err)
	if n := sqltest.Count(t, s, `SELECT count(*) FROM cap_migrations`); n != len(list) {
		t.Errorf("%d steps", n)
	}
}

// shape describes all tables of a schema, and what hangs on them.
func shape(t *testing.T, dsn, schema string) []string {
	t.Helper()
	conn, err := pgx.Connect(t.Context(), dsn)
	must(t, err)
	defer conn.Close(t.Context()) //nolint:errcheck // it was for reading
	rows, err := conn.Query(t.Context(), `SELECT concat_ws(' ', table_name, ordinal_position, column_name, data_type,
		is_nullable, column_default, collation_name, is_identity, identity_generation)
		FROM information_schema.columns WHERE table_schema = $1
		UNION ALL SELECT indexdef FROM pg_indexes WHERE schemaname = $1
		UNION ALL SELECT conname || ' ' || pg_get_constraintdef(c.oid) FROM pg_constraint c
		JOIN pg_namespace n ON n.oid = connamespace WHERE nspname = $1
		UNION ALL SELECT relname || ' ' || reloptions::text FROM pg_class c
		JOIN pg_namespace n ON n.oid = relnamespace WHERE nspname = $1 AND reloptions IS NOT NULL
		ORDER BY 1`, schema)
	must(t, err)
	list, err := pgx.CollectRows(rows, pgx.RowTo[string])
	must(t, err)
	return list
}

// TestPrintedSQLMakesTheSameTables, as psql would run it; and undoes it.
func TestPrintedSQLMakesTheSameTables(t *testing.T) {
	t.Parallel()
	made, byHand := newDatabase(t), newDatabase(t)
	must(t, open(t, made, quiet()).Migrate(t.Context()))
	list, err := gormstore.Migrations("postgres", gormstore.Config{})
	must(t, err)
	s := open(t, byHand, quiet())
	for range 2 {
		for _, m := range list {
			onServer(t, byHand, m.Up)
		}
		must(t, s.Check(t.Context()))
		must(t, s.Migrate(t.Context()))
		if a, b := shape(t, made, "public"), shape(t, byHand, "public"); !slices.Equal(a, b) || len(a) < 50 {
			t.Errorf("made:\n%s\nby hand:\n%s", strings.Join(a, "\n"), strings.Join(b, "\n"))
		}
		for _, m := range slices.Backward(list) {
			onServer(t, byHand, m.Down)
		}
		if rest := shape(t, byHand, "public"); slices.ContainsFunc(rest, func(s string) bool { return !strings.Contains(s, "cap_migrations") }) {
			t.Errorf("left: %q", rest)
		}
	}
}

// TestTablesAreNamedAsConfigured, whatever they are called otherwise and gorm's
// own naming is; nothing is made elsewhere.
func TestTablesAreNamedAsConfigured(t *testing.T) {
	t.Parallel()
	for _, name := range []struct{ schema, prefix string }{
		{"", "Shop_"},
		{"", "select"},
		{"CapBus", "Shop"},
		{"order", "user"},
		{"a-b c.d", "_x1"},
		{"Größe; DROP TABLE x", strings.Repeat("p", 32)},
		{"$user", "cap_"},
		{strings.Repeat("s", 63), "cap_"},
	} {
		t.Run(name.schema+" "+name.prefix, func(t *testing.T) {
			t.Parallel()
			dsn := newDatabase(t)
			in := "public"
			if name.schema != "" {
				in = name.schema
				onServer(t, dsn, `CREATE SCHEMA `+pgx.Identifier{in}.Sanitize())
				if lower := strings.ToLower(in); lower != in {
					onServer(t, dsn, `CREATE SCHEMA `+pgx.Identifier{lower}.Sanitize())
				}
			}
			s := open(t, dsn, postgres.Config{
				Schema: name.schema, TablePrefix: name.prefix,
				GORM: &gorm.Config{NamingStrategy: schema.NamingStrategy{TablePrefix: "other_", SingularTable: true}},
			})
			must(t, s.Migrate(t.Context()))
			sqltest.Exercise(t, s)
			if n := sqltest.Count(t, s, `SELECT count(*) FROM pg_tables WHERE schemaname = ? AND starts_with(tablename, ?)`, in, name.prefix); n != 6 {
				t.Errorf("%d tables", n)
			}
			if n := sqltest.Count(t, s, `SELECT count(*) FROM pg_tables WHERE schemaname NOT IN (?, 'pg_catalog', 'information_schema')`, in); n != 0 {
				t.Errorf("%d tables elsewhere", n)
			}
			must(t, s.MigrateDown(t.Context(), 0))
		})
	}
}

func TestNamesThatWouldEndAQuotationAreRefused(t *testing.T) {
	t.Parallel()
	for _, cfg := range []postgres.Config{
		{Schema: `a"b`},
		{Schema: "a`b"},
		{Schema: "a'b"},
		{Schema: "a\x00b"},
		{Schema: "a\nb"},
		{Schema: "a\xff"},
		{Schema: " a"},
		{Schema: strings.Repeat("s", 64)},
		{TablePrefix: `a"; DROP TABLE x; --`},
		{TablePrefix: "1a"},
		{TablePrefix: "a-b"},
		{TablePrefix: strings.Repeat("p", 33)},
	} {
		if _, err := postgres.Open("host=127.0.0.1", cfg); err == nil {
			t.Errorf("%q %q is no error", cfg.Schema, cfg.TablePrefix)
		}
		if _, err := gormstore.Migrations("postgres", gormstore.Config{Schema: cfg.Schema, TablePrefix: cfg.TablePrefix}); err == nil {
			t.Errorf("%q %q can be printed", cfg.Schema, cfg.TablePrefix)
		}
	}
}

func TestMissingSchemaIsCreatedByMigrate(t *testing.T) {
	t.Parallel()
	s := open(t, newDatabase(t), postgres.Config{Schema: "Nowhere", GORM: quiet().GORM})
	if err := s.Check(t.Context()); !errors.Is(err, gormstore.ErrSchema) {
		t.Error(err)
	}
	if err := errors.Join(s.Migrate(t.Context()), s.Check(t.Context())); err != nil {
		t.Error(err)
	}
}

// TestMigrationIgnoresSessionTimeouts: the limits that a session has for the statements
// of the application would end a step each time, after it has held up all others.
func TestMigrationIgnoresSessionTimeouts(t *testing.T) {
	t.Parallel()
	limits := &stepLimits{}
	s := onPool(t, newDatabase(t, "statement_timeout=60000", "lock_timeout=60000"), gormstore.Config{},
		func(c *pgx.ConnConfig) { c.Tracer = limits })
	must(t, s.Migrate(t.Context()))
	if got := strings.Join(slices.Compact(limits.seen), ", "); got != "statement_timeout 0, lock_timeout 1s" {
		t.Errorf("the steps ran with %s", got)
	}
}

// stepLimits is a tracer that asks for the limits before an index is made.
type stepLimits struct{ seen []string }

func (l *stepLimits) TraceQueryStart(ctx context.Context, conn *pgx.Conn, data pgx.TraceQueryStartData) context.Context {
	if strings.Contains(data.SQL, "CREATE INDEX") {
		res, err := conn.PgConn().Exec(ctx, `SELECT 'statement_timeout ' || current_setting('statement_timeout') ||
			', lock_timeout ' || current_setting('lock_timeout')`).ReadAll()
		if err != nil {
			l.seen = append(l.seen, err.Error())
		} else {
			l.seen = append(l.seen, string(res[0].Rows[0][0]))
		}
	}
	return ctx
}

func (l *stepLimits) TraceQueryEnd(context.Context, *pgx.Conn, pgx.TraceQueryEndData) {}

func TestMigrations(t *testing.T) {
	t.Parallel()
	sqltest.Migrations(t, open(t, newDatabase(t), quiet()),
		"SELECT count(*) FROM information_schema.tables WHERE table_schema = 'public' AND table_name <> 'cap_migrations'")
}

func TestWaitingMigrationBlocksNoOtherStatement(t *testing.T) {
	t.Parallel()
	sqltest.BlockedMigration(t, newStore(t, quiet()), `SELECT count(*) FROM pg_locks WHERE relation = 'cap_published'::regclass AND NOT granted`)
}
