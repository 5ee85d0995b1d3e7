package drivers

import (
	"regexp"
	"slices"
	"strings"
	"testing"

	"gorm.io/gorm"

	"github.com/capbus/gocap/integration/internal/harness"
	"github.com/capbus/gocap/internal/testkit/testenv"
	"github.com/capbus/gocap/internal/testkit/testwait"
	"github.com/capbus/gocap/storage/gormstore"
)

// The transaction holds the only connection, so the store cannot look for its tables.
func TestFirstPublishOnAnExhaustedPool(t *testing.T) {
	t.Parallel()
	testenv.Full(t)
	s := pgxDriver.site(t)
	exec(t, s.db, "CREATE SCHEMA acme", "CREATE TABLE acme.cap_published (LIKE cap_published INCLUDING ALL)")
	publisher := func() site {
		pool := pgxDriver.pool(t, s.dsn)
		pool.SetMaxOpenConns(1)
		return site{Store: pgxDriver.store(t, pool)}
	}
	must(t, publisher().publish(t, records("t", 1)...))

	p := publisher()
	asTenant := func() error {
		return p.DB().Transaction(func(tx *gorm.DB) error {
			must(t, tx.Exec("SET LOCAL search_path = acme, public").Error)
			return bind(t, p, tx).Append(t.Context(), records("t", 1)...)
		})
	}
	if err := asTenant(); err == nil || !strings.Contains(err.Error(), "Config.Schema") {
		t.Fatalf("with two tables to choose from: %v", err)
	}
	testwait.Eventually(t, "the store has found its tables", func() bool { return asTenant() == nil })
	s.wantRows(t, "public.cap_published", 2)
}

// Earlier releases created a later table in the first schema of the search_path.
func TestTablesInSeveralSchemasAreFound(t *testing.T) {
	t.Parallel()
	s := pgxDriver.site(t)
	must(t, s.publish(t, records("t", 1)...))
	exec(t, s.db, "CREATE SCHEMA AUTHORIZATION CURRENT_USER", "DO $$ BEGIN EXECUTE format('ALTER TABLE cap_lock SET SCHEMA %I', current_user); END $$")
	next := site{Store: pgxDriver.store(t, s.db)}
	must(t, next.Migrate(t.Context()))
	must(t, next.Check(t.Context()))
	must(t, next.publish(t, records("t", 1)...))
	must(t, s.Check(t.Context()))
	s.wantRows(t, "public.cap_published", 2)
}

func TestMissingSchemaIsCreated(t *testing.T) {
	t.Parallel()
	each(t, func(t *testing.T, d driver) {
		t.Helper()
		s, name := d.site(t), uniqueName()
		if d == goMySQL {
			t.Cleanup(func() { exec(t, s.db, "DROP DATABASE IF EXISTS "+name) })
		}
		other := site{Store: gormstore.New(s.DB(), gormstore.Config{Schema: name})}
		must(t, other.Migrate(t.Context()))
		must(t, other.publish(t, records("t", 1)...))
		s.wantRows(t, name+".cap_published", 1)
	}, pgxDriver, goMySQL)
}

func TestRisksAreReported(t *testing.T) {
	t.Parallel()
	s := pgxDriver.site(t)
	s.db.SetMaxOpenConns(1)
	for _, c := range []struct{ change, want string }{
		{"SELECT 1", "locks of a vanished client"},
		{"SET idle_in_transaction_session_timeout = '15min'", ""},
		{"CREATE FUNCTION version() RETURNS text LANGUAGE sql AS $$ SELECT 'PostgreSQL 15.2-YB-2.25.0.0-b0' $$; SET search_path = public, pg_catalog", "YugabyteDB"},
		{"CREATE OR REPLACE FUNCTION version() RETURNS text LANGUAGE sql AS $$ SELECT 'CockroachDB CCL v25.2.0' $$", "CockroachDB"},
	} {
		exec(t, s.db, c.change)
		must(t, s.Check(t.Context()))
		if got := strings.Join(slices.DeleteFunc(harness.Risks(s), harness.IsCrashWarning), ""); !strings.Contains(got, c.want) || c.want == "" && got != "" {
			t.Errorf("after %s: %q, want %q", c.change, got, c.want)
		}
	}
	exec(t, s.db, "CREATE FUNCTION current_setting(text) RETURNS text LANGUAGE sql AS $$ SELECT pg_catalog.current_setting('unknown') $$", "DISCARD PLANS")
	if err := s.Check(t.Context()); err == nil || !strings.Contains(err.Error(), "CockroachDB") {
		t.Errorf("without PostgreSQL's settings: %v", err)
	}
}

func TestTablesThatLoseOrReorderAreRefused(t *testing.T) {
	t.Parallel()
	for change, want := range map[string]string{
		"ALTER TABLE cap_published SET UNLOGGED":            "UNLOGGED",
		"ALTER TABLE cap_received SET UNLOGGED":             "UNLOGGED",
		"ALTER TABLE cap_bus_metadata SET UNLOGGED":         "UNLOGGED",
		"ALTER TABLE cap_published ALTER seq SET CACHE 100": "CACHE above 1",
		"ALTER TABLE cap_published SET UNLOGGED, ALTER seq SET CACHE 2; ALTER TABLE cap_received SET UNLOGGED, ALTER seq SET CACHE 2": "CACHE above 1",
	} {
		t.Run(change, func(t *testing.T) {
			t.Parallel()
			s := pgxDriver.site(t)
			open := func(cfg gormstore.Config) site { return site{Store: gormstore.New(s.DB(), cfg)} }
			exec(t, s.db, strings.Split(change, ";")...)
			refusal := open(gormstore.Config{}).Check(t.Context())
			if refusal == nil || !strings.Contains(refusal.Error(), want) || !strings.Contains(refusal.Error(), "AllowLoss") {
				t.Fatalf("Check returned %v", refusal)
			}
			if err := open(gormstore.Config{}).publish(t, records("t", 1)...); err == nil || !strings.Contains(err.Error(), want) {
				t.Errorf("a publish without Start returned %v", err)
			}
			hasty := open(gormstore.Config{AllowLoss: true})
			must(t, hasty.Check(t.Context()))
			if risks := harness.Risks(hasty); !harness.Mentions(risks, want) {
				t.Errorf("with AllowLoss, the risks are %q", risks)
			}
			for _, remedy := range regexp.MustCompile("`(.*?)`").FindAllStringSubmatch(refusal.Error(), -1) {
				exec(t, s.db, strings.Split(remedy[1], ";")...)
			}
			must(t, open(gormstore.Config{}).Check(t.Context()))
		})
	}
}

func TestCachedSequenceOfAFurtherColumnIsAccepted(t *testing.T) {
	t.Parallel()
	s := pgxDriver.site(t)
	exec(t, s.db, "ALTER TABLE cap_published ADD audit_id bigserial", "ALTER SEQUENCE cap_published_audit_id_seq CACHE 100")
	must(t, s.Check(t.Context()))
}

// A restore drops the tables before it creates them.
func TestStoreDoesNotMoveToACopyDuringARestore(t *testing.T) {
	t.Parallel()
	s := pgxDriver.site(t)
	s.db.SetMaxOpenConns(1)
	exec(t, s.db, "CREATE SCHEMA acme", "CREATE TABLE acme.cap_published (LIKE cap_published INCLUDING ALL)",
		"DROP TABLE cap_published", "SET search_path = acme, public")
	wantSchemaError(t, s.Check(t.Context()), "cap_published is missing")
	exec(t, s.db, "CREATE TABLE public.cap_published (LIKE acme.cap_published INCLUDING ALL)")
	must(t, s.publish(t, records("t", 1)...))
	s.wantRows(t, "public.cap_published", 1)
}
