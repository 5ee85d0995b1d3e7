package postgres_test

import (
	"strings"
	"testing"

	"github.com/capbus/gocap/internal/sqltx/driver/pgpool"
	"github.com/capbus/gocap/storage/postgres"
)

// FuzzDSN: no error shows the password, whatever is wrong with the DSN, and one
// that the driver cannot read is refused.
func FuzzDSN(f *testing.F) {
	for _, s := range []string{
		"postgres://u:%s@h:5432/shop", "postgres://u:%s@[::1/x", "postgres://u:%s@h:port/x", "postgres://u:%s@h/x?sslmode=maybe", "postgres://u:%%zz%s@h/x",
		"password=%s sslmode=maybe", "password = %s sslmode=maybe", "password='%s' port=x", "password='a\\'%s' port=x", "password='%s port=x", "postgres://u:/%s@h:x/",
		"passfile=%s port=x", "host=h port=1", "%s", "postgres:///?password=%s&port=x", "sslpassword=%s sslcert=/nowhere sslkey=/nowhere",
	} {
		f.Add(s)
	}
	f.Fuzz(func(t *testing.T, pattern string) {
		const secret = "geheim31337"
		if strings.Contains(pattern, "service") || strings.Contains(pattern, "file") || strings.Contains(pattern, "ssl") && strings.Contains(pattern, "/") {
			return // they have files read
		}
		dsn := strings.Replace(pattern, "%s", secret, 1)
		s, err := postgres.Open(dsn, postgres.Config{})
		if err != nil {
			if !strings.Contains(pattern, "31337") && strings.Contains(err.Error(), "31337") {
				t.Fatalf("%q: %v", dsn, err)
			}
			return
		}
		if err := s.Close(); err != nil {
			t.Fatal(err)
		}
		if _, err := pgpool.Parse(dsn); err != nil {
			t.Fatalf("%q is taken, and is wrong: %v", dsn, err)
		}
	})
}
