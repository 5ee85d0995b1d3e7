package mysql

import (
	"strings"
	"testing"
)

// FuzzDSN: no error shows the password, whatever is wrong with the DSN.
func FuzzDSN(f *testing.F) {
	for _, s := range []string{
		"u:%s@tcp(h:3306)/shop", "u:%s@tcp(h:3306)/shop?timeout=1s&interpolateParams=false", "u:%s@tcp(h)", "u:%s/x@tcp(h)", "u:%s@/", "%s", "/%s",
		"u:%s@tcp(h/shop", "u:a/%s@nowhere(h)/x", "u:p@unix(/a?b)/shop?parseTime=0", "u:%s@tcp(h)/x?timeout=%%zz", "u:%s@tcp(h)/x?tls=%s", "u:%s@(h)/?a=b",
	} {
		f.Add(s)
	}
	f.Fuzz(func(t *testing.T, pattern string) {
		if strings.LastIndexByte(pattern, '@') >= 0 && strings.Index(pattern, "%s") > strings.LastIndexByte(pattern, '@') {
			return // what stands there is no password
		}
		const secret = "geheim31337"
		dsn := strings.Replace(pattern, "%s", secret, 1)
		db, _, err := openPool(dsn, Config{}.withDefaults())
		if err != nil {
			if !strings.Contains(pattern, "31337") && strings.Contains(err.Error(), "31337") {
				t.Fatalf("%q: %v", dsn, err)
			}
			return
		}
		if err := db.Close(); err != nil {
			t.Fatal(err)
		}
	})
}
