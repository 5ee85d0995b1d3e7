package drivers

import (
	"errors"
	"strings"
	"testing"

	"github.com/capbus/gocap/storage"
	"github.com/capbus/gocap/storage/gormstore"
)

func wantSchemaError(t *testing.T, err error, text string) {
	t.Helper()
	if !errors.Is(err, gormstore.ErrSchema) || !strings.Contains(err.Error(), text) {
		t.Errorf("error %v, want ErrSchema with %q", err, text)
	}
}

func TestTablesWithoutRecordedStepsAreAdopted(t *testing.T) {
	t.Parallel()
	each(t, func(t *testing.T, d driver) {
		t.Helper()
		s := d.site(t)
		steps := s.count(t, "cap_migrations")
		must(t, s.publish(t, records("t", 1)...))
		for _, forget := range []string{"DELETE FROM cap_migrations", "DROP TABLE cap_migrations"} {
			for last := 1; last <= steps; last++ {
				must(t, s.MigrateDown(t.Context(), last))
				exec(t, s.db, forget)
				if last == steps {
					must(t, s.Check(t.Context())) // as with SkipMigrations
				}
				must(t, s.Migrate(t.Context()))
				must(t, s.Check(t.Context()))
				s.wantRows(t, "cap_migrations", steps)
			}
		}
		s.wantRows(t, "cap_published", 1)
	}, pgxDriver, goMySQL, mattn)
}

func TestSchemaDifferencesAreNamed(t *testing.T) {
	t.Parallel()
	each(t, func(t *testing.T, d driver) {
		t.Helper()
		s := d.site(t)
		must(t, s.MigrateSagas(t.Context()))
		const noIdentity = "cap_received has no unique index on (group_name, message_id, name, subscriber, version)"
		changes := map[driver][][2]string{
			pgxDriver: {
				{"DROP INDEX cap_received_message", noIdentity},
				{"ALTER TABLE cap_published ALTER seq DROP IDENTITY", "cap_published.seq is NOT NULL and has no default"},
				{"ALTER TABLE cap_received ALTER body TYPE text", "cap_received.body has type text"},
				{"ALTER TABLE cap_received ALTER name TYPE varchar(100)", "cap_received.name has type varchar(100)"},
				{"ALTER TABLE cap_published ALTER owner TYPE integer", "cap_published.owner has type int4"},
				{"ALTER TABLE cap_instances ALTER beat_at TYPE timestamptz(0)", "cap_instances.beat_at has type timestamptz(0)"},
			},
			goMySQL: {
				{"ALTER TABLE cap_received DROP KEY by_message, ADD KEY by_message (version, group_name, subscriber, name, message_id)", noIdentity},
				{"ALTER TABLE cap_published ENGINE=MyISAM", "cap_published has the engine MyISAM"},
				{"DROP INDEX by_due ON cap_published", "cap_published has no index by_due"},
				{"ALTER TABLE cap_received MODIFY body BLOB", "cap_received.body has type blob"},
				{"ALTER TABLE cap_published MODIFY id BINARY(8) NOT NULL", "cap_published.id has type binary(8) instead of BINARY(16)"},
				{"ALTER TABLE cap_received MODIFY id BINARY(32) NOT NULL", "cap_received.id has type binary(32)"},
				{"ALTER TABLE cap_received MODIFY message_id VARBINARY(36) NOT NULL", "cap_received.message_id has type varbinary(36)"},
				{"ALTER TABLE cap_instances MODIFY beat_at INT NOT NULL", "cap_instances.beat_at has type int"},
				{"ALTER TABLE cap_chunks MODIFY content BLOB NOT NULL", "cap_chunks.content has type blob"},
				{"ALTER TABLE cap_sagas MODIFY id VARBINARY(20) NOT NULL", "cap_sagas.id has type varbinary(20)"},
			},
			mattn: {{"ALTER TABLE cap_received RENAME TO old; CREATE TABLE cap_received AS SELECT * FROM old", noIdentity}},
		}[d]
		for _, c := range append(changes, [][2]string{
			{"ALTER TABLE cap_published DROP COLUMN retries", "cap_published has no column retries"},
			{"DROP TABLE cap_lock", "cap_lock is missing"},
		}...) {
			exec(t, s.db, c[0])
			must(t, s.Migrate(t.Context()))
			wantSchemaError(t, s.Check(t.Context()), c[1])
		}

		exec(t, s.db, "CREATE TABLE other_published (id int, content text)")
		other := gormstore.New(s.DB(), gormstore.Config{TablePrefix: "other_", AllowLoss: d == mattn})
		wantSchemaError(t, other.Migrate(t.Context()), "other_published has no column added_at")
		wantSchemaError(t, other.Check(t.Context()), "other_published has no column added_at")
	}, pgxDriver, goMySQL, mattn)
}

func TestWideEnoughColumnsAreAccepted(t *testing.T) {
	t.Parallel()
	each(t, func(t *testing.T, d driver) {
		t.Helper()
		s := d.site(t)
		exec(t, s.db, map[driver]string{
			pgxDriver: "ALTER TABLE cap_published ALTER name TYPE varchar(255), ALTER retries TYPE bigint, ALTER due_at TYPE timestamptz(6)",
			goMySQL:   "ALTER TABLE cap_published MODIFY name VARBINARY(500) NOT NULL, MODIFY retries BIGINT NOT NULL DEFAULT 0",
		}[d])
		must(t, s.Check(t.Context()))
	}, pgxDriver, goMySQL)
}

func TestSequenceBehindTheRows(t *testing.T) {
	t.Parallel()
	each(t, func(t *testing.T, d driver) {
		t.Helper()
		ctx, s := t.Context(), d.site(t)
		limited := d.store(t, d.pool(t, s.role(t, "SELECT, INSERT, UPDATE, DELETE ON ALL TABLES IN SCHEMA public")))
		m, err := s.Join(ctx, instance(storage.Inbox))
		must(t, err)
		for box, insert := range map[storage.Box]func() error{
			storage.Outbox: func() error { return s.publish(t, records("t", 5)...) },
			storage.Inbox:  func() error { _, err := m.Accept(ctx, records("t", 5)...); return err },
		} {
			table := "cap_" + box.String()
			must(t, insert())
			exec(t, s.db, "ALTER TABLE "+table+" ALTER seq RESTART")
			_, err = limited.Join(ctx, instance(box))
			wantSchemaError(t, err, "setval")
			for _, store := range []storage.Storage{s, limited} {
				_, err = store.Join(ctx, instance(box))
				must(t, err)
			}
			must(t, insert())
			s.wantRows(t, table, 10)
		}
		exec(t, s.db, "DELETE FROM cap_migrations")
		must(t, limited.Migrate(ctx))
	}, pgxDriver, libpq)
}
