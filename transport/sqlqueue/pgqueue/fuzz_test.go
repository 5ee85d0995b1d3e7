package pgqueue_test

import (
	"fmt"
	"strings"
	"testing"

	"github.com/capbus/gocap/internal/sqltx/driver/pgpool"
	"github.com/capbus/gocap/transport/sqlqueue"
	"github.com/capbus/gocap/transport/sqlqueue/pgqueue"
)

// FuzzDSN: one that cannot be used is refused, and no text of ours shows the
// password.
func FuzzDSN(f *testing.F) {
	for _, s := range []string{
		"postgres://u:%s@h:5432/shop", "postgres://u:%s@[::1/x", "postgres://u:%%zz%s@h/x", "password=%s sslmode=maybe", "password = %s port=x", "password='%s", "%s",
	} {
		f.Add(s)
	}
	f.Fuzz(func(t *testing.T, pattern string) {
		const secret = "geheim31337"
		if strings.Contains(pattern, "31337") || strings.Contains(pattern, "service") || strings.Contains(pattern, "file") || strings.Contains(pattern, "ssl") {
			return // they have files read
		}
		c := sqlqueue.Config{Driver: pgqueue.Driver(), DSN: strings.Replace(pattern, "%s", secret, 1)}
		tr := sqlqueue.New(c)
		conn, err := pgpool.Parse(c.DSN)
		if bad := c.DSN == "" || err != nil; bad != (tr.Validate() != nil) {
			t.Fatalf("%q: %v, want %v", c.DSN, tr.Validate(), err)
		}
		if err == nil && strings.Contains(conn.Host+conn.Database+conn.User, secret) {
			return // it says that it is one of these
		}
		for _, s := range []string{fmt.Sprint(tr.Validate()), fmt.Sprint(c), fmt.Sprintf("%+v %#v", c, c), tr.Traits().Destination} {
			if strings.Contains(s, "31337") {
				t.Fatalf("%q: %s", c.DSN, s)
			}
		}
	})
}
