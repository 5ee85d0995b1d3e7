package mysqlqueue_test

import (
	"fmt"
	"strings"
	"testing"

	"github.com/capbus/gocap/internal/sqltx/driver/mysqlpool"
	"github.com/capbus/gocap/transport/sqlqueue"
	"github.com/capbus/gocap/transport/sqlqueue/mysqlqueue"
)

// FuzzDSN: one that cannot be used is refused, and no text of ours shows the
// password.
func FuzzDSN(f *testing.F) {
	for _, s := range []string{
		"u:%s@tcp(h:3306)/shop", "u:%s@unix(/tmp/s)/shop", "u:%s@tcp(h/shop", "u:%s@/shop?timeout=soon", "u:%s@h", "%s",
	} {
		f.Add(s)
	}
	f.Fuzz(func(t *testing.T, pattern string) {
		const secret = "geheim31337"
		if strings.Contains(pattern, "31337") {
			return
		}
		c := sqlqueue.Config{Driver: mysqlqueue.Driver(), DSN: strings.Replace(pattern, "%s", secret, 1)}
		tr := sqlqueue.New(c)
		_, conn, err := mysqlpool.Parse(c.DSN)
		if bad := c.DSN == "" || err != nil; bad != (tr.Validate() != nil) {
			t.Fatalf("%q: %v, want %v", c.DSN, tr.Validate(), err)
		}
		if err == nil && strings.Contains(conn.Addr+conn.DBName+conn.User, secret) {
			return // it says that it is one of these
		}
		for _, s := range []string{fmt.Sprint(tr.Validate()), fmt.Sprint(c), fmt.Sprintf("%+v %#v", c, c), tr.Traits().Destination} {
			if strings.Contains(s, "31337") {
				t.Fatalf("%q: %s", c.DSN, s)
			}
		}
	})
}
