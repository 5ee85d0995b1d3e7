package pgpool_test

import (
	"testing"

	"github.com/capbus/gocap/internal/sqltx/driver/pgpool"
)

func TestReloadKeepsSettingsOfAClearedEnvironment(t *testing.T) {
	t.Setenv("PGPASSWORD", "secret")
	t.Setenv("PGSSLMODE", "verify-full")
	c, err := pgpool.Parse("postgres://app@127.0.0.1/shop")
	if err != nil {
		t.Fatal(err)
	}
	t.Setenv("PGPASSWORD", "")
	t.Setenv("PGSSLMODE", "")
	conn := c.Copy()
	c.Reload(conn)
	if conn.Password != "secret" {
		t.Errorf("the password is %q", conn.Password)
	}
	if conn.TLSConfig.InsecureSkipVerify || len(conn.Fallbacks) > 0 {
		t.Error("the server's certificate is no longer verified")
	}
}
