package gormtracker

import (
	"context"
	"errors"
	"fmt"
	"strings"
	"time"
	"unicode"
	"unicode/utf8"
)

// Defaults of Config.
const (
	DefaultPrefix    = "cap_"
	DefaultRetention = 30 * 24 * time.Hour
)

// Length limits of names in bytes: what PostgreSQL, the strictest, keeps of an identifier,
// less our own part.
const (
	maxPrefix = 32
	maxSchema = 63
)

// Config configures a Tracker. The zero value is ready to use.
type Config struct {
	// TablePrefix precedes "processed" in the quoted table name: at most 32 letters, digits
	// and underscores, not starting with a digit. Defaults to "cap_".
	TablePrefix string

	// Schema is a PostgreSQL schema, which Migrate creates with the table, or an existing MySQL
	// database; SQLite has none. It is quoted, and has at most 63 bytes without quotes,
	// backticks or control characters. Defaults to the database of a MySQL DSN, or else to that of the
	// connection at Migrate or first use.
	Schema string

	// Tx returns the transaction to work in, as a *gorm.DB, or as a pgx.Tx if New got the
	// DB of a store from pgxstore.New. With cap.TxFromContext and an
	// inbox in the same database, the key commits with the handler's writes and outcome. Its
	// error fails the call. By default Once opens a transaction; see TxFromContext.
	Tx func(ctx context.Context) (any, error)

	// Retention is the age at which Purge deletes a key. Keep it above the time for which a duplicate
	// can arrive. Defaults to 30 days, up to which an operator retries a failed message without a confirmation.
	Retention time.Duration
}

// Validate reports every value that cannot be used.
func (c Config) Validate() error {
	var errs []error
	refuse := func(format string, args ...any) {
		errs = append(errs, fmt.Errorf("gormtracker: Config."+format, args...))
	}
	if len(c.TablePrefix) > maxPrefix {
		refuse("TablePrefix has %d bytes, at most %d are allowed", len(c.TablePrefix), maxPrefix)
	}
	digit := func(r rune) bool { return r >= '0' && r <= '9' }
	letter := func(r rune) bool { return r == '_' || r >= 'a' && r <= 'z' || r >= 'A' && r <= 'Z' }
	if strings.ContainsFunc(c.TablePrefix, func(r rune) bool { return !letter(r) && !digit(r) }) ||
		strings.IndexFunc(c.TablePrefix, digit) == 0 {
		refuse("TablePrefix %q is not an identifier: only letters, digits and underscores, and no digit first", c.TablePrefix)
	}
	if len(c.Schema) > maxSchema {
		refuse("Schema has %d bytes, at most %d are allowed", len(c.Schema), maxSchema)
	}
	if strings.TrimSpace(c.Schema) != c.Schema || strings.ContainsFunc(c.Schema, func(r rune) bool {
		return strings.ContainsRune("\"`'", r) || r == utf8.RuneError || unicode.IsControl(r)
	}) {
		refuse("Schema %q has a quote, a control character, invalid UTF-8, or a space at an end", c.Schema)
	}
	if c.Retention < 0 {
		refuse("Retention is negative; 0 is the default of 30 days")
	}
	return errors.Join(errs...)
}
