package address

import (
	"regexp"
	"strings"
	"unicode"
)

// Trim removes surrounding white space, byte order marks and matching quotes.
func Trim(s string) string {
	for {
		before := s
		s = strings.TrimFunc(s, func(r rune) bool { return unicode.IsSpace(r) || r == '\uFEFF' || r == '\u200B' })
		for _, q := range [][2]string{{`"`, `"`}, {"'", "'"}, {"`", "`"}, {"“", "”"}, {"‘", "’"}} {
			if rest, ok := strings.CutPrefix(s, q[0]); ok && strings.HasSuffix(rest, q[1]) {
				s = strings.TrimSuffix(rest, q[1])
			}
		}
		if s == before {
			return s
		}
	}
}

// Hidden is shown in place of an address that may contain a password.
const Hidden = "(address hidden)"

// Redact returns the scheme, hosts and path of a URL, and Hidden for anything else.
func Redact(s string) string {
	u, err := ParseURL(s)
	if err != nil || u.Ambiguous {
		return Hidden
	}
	return u.Scheme + "://" + strings.Join(u.Hosts, ",") + u.Path
}

// Conceal replaces the text of an error from connecting to an Ambiguous URL.
func Conceal(err error) error { return concealed{err} }

type concealed struct{ cause error }

func (c concealed) Unwrap() error { return c.cause }

func (concealed) Error() string {
	return "connecting failed; details are hidden because the URL has an @ after a /, which may belong to the password; " + escapeHint
}

// Kind is a kind of database.
type Kind string

// The results of Detect.
const (
	KindUnknown  Kind = ""
	KindPostgres Kind = "postgres"
	KindMySQL    Kind = "mysql"
	KindSQLite   Kind = "sqlite"
	KindMongoDB  Kind = "mongodb"
)

var (
	postgresKeyword = regexp.MustCompile(`(^|\s)(host|hostaddr|port|user|password|dbname|service|sslmode)\s*=`)
	mysqlNetwork    = regexp.MustCompile(`(^|@)(tcp[46]?|unix)\(|@\(.*\)/|^[^/]*@/`)
	credentials     = regexp.MustCompile(`^([^/\\]+//)?([^/\\]{2,}:|\w:[^/\\]).*(@|tcp\()`)
	passwordSetting = regexp.MustCompile(`(?i)(password|pwd)\s*=`)
)

// Detect returns the kind of database that an address is for. A plain path is SQLite.
func Detect(s string) Kind {
	s = Trim(s)
	scheme, _ := cutScheme(s)
	switch {
	case scheme == "postgres" || scheme == "postgresql":
		return KindPostgres
	case scheme == "mysql" || scheme == "mariadb":
		return KindMySQL
	case scheme == "mongodb" || scheme == "mongodb+srv":
		return KindMongoDB
	case sqliteScheme.MatchString(s) || dataSource.MatchString(s):
		return KindSQLite
	case scheme != "":
		return KindUnknown
	case mysqlNetwork.MatchString(s):
		return KindMySQL
	case postgresKeyword.MatchString(s):
		return KindPostgres
	case s == "" || strings.Contains(s, "://") || credentials.MatchString(s) || passwordSetting.MatchString(s):
		return KindUnknown
	}
	return KindSQLite
}

// HasPassword reports whether a parsed host, user or database name has swallowed a
// password setting or a whole URL.
func HasPassword(name string) bool {
	return passwordSetting.MatchString(name) || strings.Contains(name, "://")
}
