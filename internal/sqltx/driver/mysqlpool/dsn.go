package mysqlpool

import (
	"errors"
	"fmt"
	"regexp"
	"strings"

	"github.com/go-sql-driver/mysql"

	"github.com/capbus/gocap/internal/address"
)

var errDSN = errors.New("is not an address such as user:password@tcp(host:3306)/database or mysql://user:password@host:3306/database")

var (
	// The driver splits at the last slash, which is in the password if the database is missing.
	misplacedHost = regexp.MustCompile(`@(\w*\(|.*:)`)
	safeTail      = regexp.MustCompile(`@(?:tcp|unix)\([^@]*\)(/[^@/]*)$`)
)

// Parse reads a DSN or URL, and returns the arguments of Connector. Its error continues
// the word "DSN", and quotes no credentials.
func Parse(given string) (dsn string, c *mysql.Config, err error) {
	if dsn, err = address.MySQL(given); err != nil {
		return "", nil, fmt.Errorf("%w: %w", errDSN, err)
	}
	if c, err = mysql.ParseDSN(dsn); err != nil {
		if m := safeTail.FindStringSubmatch(dsn); m != nil && !address.HasPassword(m[1]) {
			if _, err := mysql.ParseDSN(m[1]); err != nil {
				return "", nil, fmt.Errorf("%w: %w", errDSN, err)
			}
		}
		return "", nil, errDSN
	}
	if misplacedHost.MatchString(c.DBName) || address.HasPassword(c.User+" "+c.DBName) || strings.Contains(c.Addr, "tcp(") {
		return "", nil, errDSN
	}
	return dsn, c, nil
}
