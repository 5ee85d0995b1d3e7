package postgres_test

import (
	"net/url"
	"strings"
	"testing"

	"github.com/capbus/gocap/storage/internal/sqltest"
	"github.com/capbus/gocap/storage/postgres"
)

// grants are those that docs/databases.md lists.
const grants = `GRANT USAGE ON SCHEMA app TO %role;
GRANT SELECT, INSERT, UPDATE, DELETE ON app.cap_published, app.cap_received, app.cap_instances, app.cap_lock, app.cap_bus_metadata TO %role;
GRANT SELECT ON app.cap_migrations TO %role`

// newRole makes a role that may do nothing in the database of the DSN, with the
// schema app; it returns the role and the DSN with which it logs in.
func newRole(t *testing.T, dsn string) (role, as string) {
	t.Helper()
	u, err := url.Parse(dsn)
	must(t, err)
	role = strings.TrimPrefix(u.Path, "/") + "_role"
	onServer(t, dsn, `CREATE ROLE `+role+` LOGIN PASSWORD 'secret'`, `CREATE SCHEMA app`)
	t.Cleanup(func() { onServer(t, dsn, `DROP OWNED BY `+role, `DROP ROLE `+role) })
	u.User = url.UserPassword(role, "secret")
	return role, u.String()
}

// A user who may not create tables can run everything on existing ones. If they do not exist,
// the error names the missing migration.
func TestUserWithoutCreatePrivilege(t *testing.T) {
	t.Parallel()
	dsn := newDatabase(t)
	role, as := newRole(t, dsn)
	cfg := postgres.Config{Schema: "app", GORM: quiet().GORM}
	s := open(t, as, cfg)
	refused := func(want string) {
		t.Helper()
		if err := s.Migrate(t.Context()); err == nil || !strings.Contains(err.Error(), want) || !strings.Contains(err.Error(), "permission denied") {
			t.Errorf("%v, want %s", err, want)
		}
	}
	refused("schema app")
	onServer(t, dsn, `GRANT USAGE ON SCHEMA app TO `+role)
	refused("migration 1, messages")
	admin := open(t, dsn, cfg)
	must(t, admin.Migrate(t.Context()))
	refused("cap_migrations")
	onServer(t, dsn, strings.ReplaceAll(grants, "%role", role))
	must(t, s.Migrate(t.Context()))
	must(t, s.Check(t.Context()))
	sqltest.Exercise(t, s)
	must(t, admin.MigrateDown(t.Context(), 1))
	refused("migration 2, lock")
	must(t, admin.Migrate(t.Context()))
	if err := s.Check(t.Context()); err == nil || !strings.Contains(err.Error(), "cap_lock") {
		t.Errorf("check of a table without rights: %v", err)
	}
}
