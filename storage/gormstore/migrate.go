package gormstore

import (
	"context"
	"database/sql"
	"fmt"
	"path"
	"regexp"
	"slices"
	"strconv"
	"strings"

	"github.com/capbus/gocap/storage"
	"github.com/capbus/gocap/storage/gormstore/internal/dialect"
)

// ErrSchema means that the database schema is incompatible with this release.
var ErrSchema = dialect.ErrSchema

// Migration is one numbered schema change.
type Migration struct {
	Number int
	Name   string
	// Oldest is the migration that a release must know, at least, to work with the schema
	// after this one. Older releases refuse to start.
	Oldest   int
	Up, Down string // SQL with schema and table prefix filled in; a statement ends with ";\n"
}

// oldestWith returns Migration.Oldest. All migrations so far are backward compatible.
func oldestWith(int) int { return 1 }

// Migrations returns the SQL that Migrate applies, in order, for use with other
// migration tools. Each script records itself as applied, so Migrate can continue from
// there. The dialect is "sqlite", "postgres" or "mysql" (also for MariaDB).
func Migrations(dialect string, cfg Config) ([]Migration, error) {
	if err := cfg.Validate(); err != nil {
		return nil, err
	}
	d, err := newDialect(dialect, "", cfg)
	if err != nil {
		return nil, err
	}
	return migrations(d)
}

// Migrations returns the migrations for the store's dialect and Config.
func (s *Store) Migrations() ([]Migration, error) {
	if s.err != nil {
		return nil, s.err
	}
	return migrations(s.plain)
}

func migrations(d dialect.Dialect) ([]Migration, error) {
	const dir = "migrations"
	files, err := d.MigrationFiles().ReadDir(dir)
	if err != nil {
		return nil, fmt.Errorf("gormstore: migrations: %w", err)
	}
	var list []Migration
	for _, f := range files {
		base, up := strings.CutSuffix(f.Name(), ".up.sql")
		if !up {
			continue
		}
		number, name, _ := strings.Cut(base, "_")
		n, err := strconv.Atoi(number)
		if err != nil || n != len(list)+1 {
			return nil, fmt.Errorf("gormstore: migration file %q is not number %d", f.Name(), len(list)+1)
		}
		m := Migration{Number: n, Name: name, Oldest: oldestWith(n)}
		for suffix, text := range map[string]*string{".up.sql": &m.Up, ".down.sql": &m.Down} {
			b, err := d.MigrationFiles().ReadFile(path.Join(dir, base+suffix))
			if err != nil {
				return nil, fmt.Errorf("gormstore: migrations: %w", err)
			}
			*text = d.Expand(string(b))
		}
		m.Up += d.RecordMigration(m.Number, m.Name, m.Oldest)
		m.Down += d.ForgetMigration(m.Number)
		list = append(list, m)
	}
	return list, nil
}

// Migrate implements storage.Migrator. It applies the missing migrations while other
// instances wait. If the user lacks the privileges, the error names the migration to
// apply. It returns ErrSchema if the tables belong to an incompatible later release or
// have conflicting definitions.
//
// It creates Config.Schema if that does not exist. Existing tables without a migration
// history, as after a schema-only restore, are verified, completed and recorded.
func (s *Store) Migrate(ctx context.Context) error {
	if s.err != nil {
		return s.err
	}
	if err := promptly(ctx, func() error { return s.migrate(ctx) }); err != nil {
		return fmt.Errorf("gormstore: migrate: %w", err)
	}
	s.migrates.Store(true)
	s.prepareAppend(ctx) // for those who publish and start no bus
	return nil
}

// migrateCopy migrates a database that was replaced by an older copy. It leaves one without a
// history alone: a restore may be under way, and would collide with new tables and rows.
func (s *Store) migrateCopy(ctx context.Context) error {
	if !s.migrates.Load() {
		return nil
	}
	list, err := s.Migrations()
	if err != nil {
		return err
	}
	done, err := s.applied(ctx, s.reader)
	if err != nil || len(done) == 0 || len(done) >= len(list) {
		return err
	}
	return s.migrate(ctx)
}

func (s *Store) migrate(ctx context.Context) error {
	if err := s.inspectServer(ctx); err != nil {
		return err
	}
	list, err := migrations(s.d)
	if err != nil {
		return err
	}
	var todo []Migration
	err = s.retryTransient(ctx, func() (err error) {
		todo, err = s.unapplied(ctx, s.reader, list)
		return err
	})
	if err == nil && len(todo) > 0 {
		err = s.d.WithMigrationLock(ctx, s.database(), func(ctx context.Context, db dialect.Conn) error { return s.apply(ctx, db, list) })
		// A user who may not record steps, or apply an optional one, can still work.
		if s.d.IsDenied(err) && s.checkSchema(ctx) == nil {
			err = nil
		}
	}
	if err == nil && len(todo) > 0 {
		err = s.locate(ctx)
	}
	if err != nil {
		return err
	}
	// This is for programs that only publish. Check and Join report a refusal.
	if err := s.alignSequence(ctx, storage.Outbox); !s.d.IsServerError(err) {
		return err
	}
	return nil
}

// apply runs the steps that are not recorded, skipping what exists already.
func (s *Store) apply(ctx context.Context, db dialect.Conn, list []Migration) error {
	todo, err := s.unapplied(ctx, db, list)
	if err != nil || len(todo) == 0 {
		return err
	}
	diff, err := s.compareSchema(ctx, db)
	if err != nil {
		return err
	}
	if len(diff.conflicts) > 0 {
		return schemaError(diff.conflicts)
	}
	if d, ok := s.d.(dialect.Locator); ok {
		if err := d.CreateSchema(ctx, db); err != nil {
			return fmt.Errorf("schema %s could not be created; create it, or give this user access to it: %w", s.cfg.Schema, err)
		}
	}
	for _, m := range todo {
		text := repeatable(m.Up)
		if diff.none() && !optional(m) {
			text = s.d.RecordMigration(m.Number, m.Name, m.Oldest)
		}
		err := run(ctx, db, text)
		if s.d.IsDenied(err) {
			return fmt.Errorf("migration %d, %s, could not be applied; "+
				"apply it as a user with more privileges (Store.Migrations returns its SQL): %w", m.Number, m.Name, err)
		}
		if err != nil {
			return fmt.Errorf("migration %d, %s, could not be applied: %w", m.Number, m.Name, err)
		}
	}
	return nil
}

// optional reports whether the store can publish and receive without a step. Only messages larger
// than MySQL's max_allowed_packet need the chunks. A bus that starts without the metadata fails with its own error.
func optional(m Migration) bool { return m.Name == "chunks" || m.Name == "metadata" }

var (
	createStatement = regexp.MustCompile(`(?m)^(CREATE (?:TABLE|INDEX|UNIQUE INDEX)) "`)
	dropStatement   = regexp.MustCompile(`(?m)^DROP INDEX "`)
)

// repeatable makes a step of PostgreSQL or SQLite skip what has been done. Those
// of MySQL are repeatable as they are.
func repeatable(step string) string {
	return dropStatement.ReplaceAllString(createStatement.ReplaceAllString(step, `$1 IF NOT EXISTS "`), `DROP INDEX IF EXISTS "`)
}

// MigrateDown reverts the migrations above number; 0 drops the tables with all their
// messages. No bus may be running.
func (s *Store) MigrateDown(ctx context.Context, number int) error {
	if s.err != nil {
		return s.err
	}
	s.migrates.Store(false)
	list, err := migrations(s.d)
	if err != nil {
		return err
	}
	if number < 0 || number > len(list) {
		return fmt.Errorf("gormstore: migrate down: there is no migration %d; the last one is %d", number, len(list))
	}
	err = s.d.WithMigrationLock(ctx, s.database(), func(ctx context.Context, db dialect.Conn) error {
		done, err := s.applied(ctx, db)
		if err != nil {
			return err
		}
		for _, m := range slices.Backward(list[number:]) {
			if _, ok := done[m.Number]; !ok {
				continue
			}
			if err := run(ctx, db, m.Down); err != nil {
				return fmt.Errorf("migration %d, %s: %w", m.Number, m.Name, err)
			}
		}
		return nil
	})
	if err != nil {
		return fmt.Errorf("gormstore: migrate down: %w", err)
	}
	return nil
}

// run runs the statements of a text one by one: not every driver takes several.
func run(ctx context.Context, db dialect.Conn, text string) error {
	for q := range strings.SplitSeq(text, ";\n") {
		if strings.TrimSpace(q) == "" {
			continue
		}
		if _, err := db.ExecContext(ctx, q); err != nil {
			return err
		}
	}
	return nil
}

// unapplied returns the steps that are not recorded as applied.
func (s *Store) unapplied(ctx context.Context, q dialect.Querier, list []Migration) ([]Migration, error) {
	done, err := s.applied(ctx, q)
	if err != nil {
		return nil, err
	}
	last := list[len(list)-1].Number
	for _, m := range done {
		if m.Number > last && m.Oldest > last {
			return nil, fmt.Errorf("%w: it has migration %d, %s, of a later release; this one knows %d migrations, "+
				"and at least %d are needed: use the later release", ErrSchema, m.Number, m.Name, last, m.Oldest)
		}
	}
	var todo []Migration
	for _, m := range list {
		if _, ok := done[m.Number]; !ok {
			todo = append(todo, m)
		}
	}
	return todo, nil
}

// applied reads which steps are recorded.
func (s *Store) applied(ctx context.Context, q dialect.Querier) (map[int]Migration, error) {
	there, err := dialect.ReadAll[int](ctx, q, s.d.HasMigrationTable())
	if err != nil || len(there) == 0 || there[0] == 0 {
		return nil, err
	}
	done := make(map[int]Migration)
	err = s.d.Applied().Each(ctx, q, func(rows *sql.Rows) error {
		var m Migration
		err := rows.Scan(&m.Number, &m.Name, &m.Oldest)
		done[m.Number] = m
		return err
	})
	if err != nil {
		return nil, fmt.Errorf("read table %smigrations: %w", s.cfg.prefix(), err)
	}
	return done, nil
}
