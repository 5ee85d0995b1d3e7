package mysqlpool

import (
	"testing"

	"github.com/go-sql-driver/mysql"

	"github.com/capbus/gocap/internal/testkit/leaktest"
)

func TestMain(m *testing.M) { leaktest.Main(m) }

// FuzzParams: what a DSN sets is known to be given.
func FuzzParams(f *testing.F) {
	for _, s := range []string{
		"u:p@tcp(h:3306)/shop", "u:p@tcp(h:3306)/shop?timeout=1s&interpolateParams=false", "u:p@tcp(h)", "u:a/b@tcp(h)/x", "/",
		"u:p@unix(/a?b)/shop?parseTime=0", "u:p@tcp(h)/x?tls=true", "u:p@(h)/?a=b", "u:p@(h)/x?wait_timeout=7",
	} {
		f.Add(s)
	}
	f.Fuzz(func(t *testing.T, dsn string) {
		c, err := mysql.ParseDSN(dsn)
		if err != nil {
			return
		}
		given := params(dsn)
		for name := range c.Params { // of those that the driver passes on
			if !given[name] {
				t.Fatalf("%q: %s is not known to be given", dsn, name)
			}
		}
		for name, is := range map[string]bool{
			"timeout": c.Timeout != 0, "parseTime": c.ParseTime, "interpolateParams": c.InterpolateParams,
			"maxAllowedPacket": c.MaxAllowedPacket != mysql.NewConfig().MaxAllowedPacket,
		} {
			if is && !given[name] {
				t.Fatalf("%q: %s would be overwritten", dsn, name)
			}
		}
	})
}
