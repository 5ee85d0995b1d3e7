package address_test

import (
	"fmt"
	"strings"
	"testing"

	"github.com/capbus/gocap/internal/address"
)

// check reads each address with and without padding. A want that starts with "!" is a
// part of the expected error.
func check(t *testing.T, read func(string) (string, error), cases [][2]string) {
	t.Helper()
	for _, c := range cases {
		for _, padding := range []string{"%s", " %s\r\n", "\uFEFF\"%s\"\n", "' %s'", "“%s”\u00a0"} {
			in := fmt.Sprintf(padding, c[0])
			got, err := read(in)
			if part, fails := strings.CutPrefix(c[1], "!"); fails != (err != nil) || fails && !strings.Contains(err.Error(), part) || !fails && got != c[1] {
				t.Errorf("%q: got %q, %v; want %q", in, got, err, c[1])
			}
		}
	}
}

func TestPostgres(t *testing.T) {
	t.Parallel()
	read := func(s string) (string, error) { dsn, _, err := address.Postgres(s); return dsn, err }
	for _, same := range []string{
		"", "postgres://", "host=h password='a b'", `password=a\ `, "postgres:///d?host=/run/pg", "postgres://%2Frun%2Fpg/d", "postgres://u@[::1]:1,b/d",
		"postgres://h:1/d?user=a@b&password=c@d/e", "postgres://u:p@h/a@b", "postgres://u:p@h?application_name=a@b",
	} {
		check(t, read, [][2]string{{same, same}})
	}
	check(t, read, [][2]string{
		{"postgres://u:S3@c?r#et@h/d", "postgres://u:S3%40c%3Fr%23et@h/d"},
		{"jdbc:PostgreSQL://h/d", "postgresql://h/d"},
		{"postgres://u:p@a/d, postgres://u:p@b/d", "postgres://u:p@a,b/d"},
		{"postgres://u:p@a/d,postgres://u:q@b/d", "!may differ only"},
		{"postgres://u:12/3@h/d", "!%2F"},
		{"postgres://u:5%x@h/d", "!%25"},
		{"postgres://h/d&password=p", "!follow a ?"},
		{"postgres:/u:p@h/d?a=b", "!scheme"},
		{"Host=h;Password=p", "!semicolons"},
		{"DB=postgres://h", "!only the URL"},
	})
}

func TestMySQL(t *testing.T) {
	t.Parallel()
	check(t, address.MySQL, [][2]string{
		{"u://p@tcp(h)/d", "u://p@tcp(h)/d"},
		{"mysql://u:p@tcp(h)/d", "u:p@tcp(h)/d"},
		{"mysql://u:a@b%2F@h:3306/d?loc=Asia/Tokyo", "u:a@b/@tcp(h:3306)/d?loc=Asia%2FTokyo"},
		{"mariadb://[::1]", "@tcp([::1]:3306)/"},
		{"mysql://a,b/d", "!one host"},
		{"mysql://h/d?ssl-mode=REQUIRED", "!tls=true"},
	})
}

func TestMongoDB(t *testing.T) {
	t.Parallel()
	check(t, address.MongoDB, [][2]string{
		{"mongodb://u:p@a:1,b:2/d?replicaSet=rs", "mongodb://u:p@a:1,b:2/d?replicaSet=rs"},
		{"MongoDB+SRV://u:S3@c:r#et@h/d", "mongodb+srv://u:S3%40c%3Ar%23et@h/d"},
		{"mongodb://h?w=majority", "mongodb://h/?w=majority"},
		{"mongodb://u:a@b/c@d", "!%2F"},
		{"mongodb://u:password/d", "!credentials come first"},
		{"postgres://h/d", "!scheme"},
		{"DB=mongodb+srv://h", "!only the URL"},
	})
}

func TestSQLite(t *testing.T) {
	t.Parallel()
	check(t, func(s string) (string, error) {
		f, err := address.SQLite(s)
		return fmt.Sprint(f.Path, " ", f.Settings), err
	}, [][2]string{
		{"50%?#.db", "50%?#.db map[]"},
		{`C:\me@work\a.db`, `C:\me@work\a.db map[]`},
		{"sqlite:///var/a%20b.db", "/var/a b.db map[]"},
		{"file:///C:/a.db", "C:/a.db map[]"},
		{"sqlite::memory:", ":memory: map[]"},
		{"a.db?_pragma=foreign_keys(1)&_journal=WAL", "a.db map[foreign_keys:1 journal:wal]"},
		{"Foreign Keys=True; Data Source=a.db;", "a.db map[foreign_keys:true]"},
		{"sqlite:///a.db", "!relative in some"},
		{"host=h user=u", "!server"},
		{"DB=a.db", "!preceded"},
	})
}

func TestDetectAndRedact(t *testing.T) {
	t.Parallel()
	check(t, func(s string) (string, error) { return string(address.Detect(s)) + " " + address.Redact(s), nil }, [][2]string{
		{"postgres://u:p@h/d?password=p", "postgres postgres://h/d"},
		{"nats://token@a:1, b:2", " nats://a:1,b:2"},
		{"amqp://u:a@b/c@d", " " + address.Hidden},
		{"dbname=d", "postgres " + address.Hidden},
		{"root@tcp(h)/d", "mysql " + address.Hidden},
		{"mongodb+srv://u:p@h/d?tlsCertificateKeyFilePassword=p", "mongodb mongodb+srv://h/d"},
		{"a.db", "sqlite " + address.Hidden},
	})
}

func FuzzPassword(f *testing.F) {
	for _, s := range []string{"", "@", "/", "@h/", "?a=", "%", "#", ",", " "} {
		f.Add(s)
	}
	f.Fuzz(func(t *testing.T, middle string) {
		s := "mysql://u:Zq" + middle + "Zq@host:1/db"
		_, _, pgErr := address.Postgres(s)
		_, myErr := address.MySQL(s)
		_, fileErr := address.SQLite(s)
		_, mongoErr := address.MongoDB("mongodb" + strings.TrimPrefix(s, "mysql"))
		if shown := fmt.Sprint(address.Redact(s), pgErr, myErr, mongoErr, fileErr); strings.Contains(shown, "Zq") && !strings.Contains(middle, "Zq") {
			t.Errorf("%q shows %s", s, shown)
		}
	})
}
