package address

import (
	"cmp"
	"errors"
	"regexp"
	"strings"
)

var (
	firstKeyword  = regexp.MustCompile(`^[\w.]+\s*=`)
	assignedURL   = regexp.MustCompile(`^\w+\s*=\s*["']?(postgres|postgresql|mysql|mongodb|mongodb\+srv)://`)
	semicolonList = regexp.MustCompile(`(?i)^(host|server|user id|username|database)\s*=[^\s';]*;\s*[a-z ]+=`)
	foreignMySQL  = regexp.MustCompile(`(?i)[?&](ssl[\w-]*|useSSL|user|password)=`)

	errAssignment = errors.New("the URL is preceded by a name and =; pass only the URL")
)

// Postgres returns the DSN for pgx of a URL or of libpq's key=value pairs. For ambiguous,
// see URL.Ambiguous.
func Postgres(s string) (dsn string, ambiguous bool, err error) {
	dsn = Trim(s)
	switch {
	case semicolonList.MatchString(dsn):
		return "", false, errors.New("the settings are separated by semicolons, as in .NET; separate them with spaces")
	case assignedURL.MatchString(dsn):
		return "", false, errAssignment
	case dsn == "" || firstKeyword.MatchString(dsn):
		if strings.HasSuffix(dsn, `\`) && strings.Contains(s, dsn+" ") {
			dsn += " " // an escaped space belongs to the last value
		}
		return dsn, false, nil
	}
	u, err := ParseURL(dsn)
	if err != nil {
		return "", false, err
	}
	if Detect(dsn) != KindPostgres {
		return "", false, errScheme
	}
	return u.WithHost(strings.Join(u.Hosts, ",")), u.Ambiguous, nil
}

// MySQL returns the DSN for go-sql-driver/mysql of such a DSN, or of a mysql:// or
// mariadb:// URL.
func MySQL(s string) (string, error) {
	s = Trim(s)
	scheme, rest := cutScheme(s)
	switch {
	case assignedURL.MatchString(s):
		return "", errAssignment
	case scheme != "mysql" && scheme != "mariadb":
		return s, nil
	case mysqlNetwork.MatchString(rest):
		return rest, nil // the driver's own form behind a scheme
	}
	u, err := ParseURL(s)
	switch {
	case err != nil:
		return "", err
	case u.Ambiguous:
		return "", ErrAmbiguous
	case len(u.Hosts) > 1:
		return "", errors.New("the MySQL driver takes only one host")
	case foreignMySQL.MatchString(u.Query):
		return "", errors.New("the URL has parameters of another driver; write tls=true for TLS, and user:password@ before the host")
	}
	user, host := u.User.Username(), u.Hosts[0]
	if password, ok := u.User.Password(); ok {
		user += ":" + password
	}
	if strings.HasSuffix(host, "]") {
		host += ":3306" // the driver would add a second pair of brackets
	}
	// The driver splits a DSN at its last slash.
	return user + "@tcp(" + host + ")/" + strings.ReplaceAll(strings.Trim(u.Path, "/")+u.Query, "/", "%2F"), nil
}

// MongoDB returns the URL for the driver of a mongodb:// or mongodb+srv:// URL.
func MongoDB(s string) (string, error) {
	if assignedURL.MatchString(Trim(s)) {
		return "", errAssignment
	}
	u, err := ParseURL(s)
	switch {
	case err != nil:
		return "", err
	case Detect(s) != KindMongoDB:
		return "", errScheme
	case u.Ambiguous:
		return "", ErrAmbiguous
	}
	u.Path = cmp.Or(u.Path, "/") // the driver needs it before parameters
	return u.WithHost(strings.Join(u.Hosts, ",")), nil
}
