package sqlqueue

import (
	"cmp"
	"database/sql"
	"errors"
	"fmt"
	"log/slog"
	"strings"
	"time"
	"unicode"
	"unicode/utf8"

	"github.com/capbus/gocap/internal/sqltx/pool/idletrim"
	"github.com/capbus/gocap/internal/sqltx/tx/ctxtx"
	"github.com/capbus/gocap/transport"
)

// defaultPrefix is the default of Config.TablePrefix.
const defaultPrefix = "cap_"

// Config configures a Transport. It needs a Driver, and one of DSN and DB.
type Config struct {
	// Driver is pgqueue.Driver() or mysqlqueue.Driver().
	Driver Driver
	// DSN is the connection string. The Transport opens and closes its own pool, so handlers
	// cannot starve its lease renewals of connections.
	DSN string
	// DB is an existing pool of the same driver. The Transport does not close it.
	DB *sql.DB
	// MaxConns bounds the connections of the pool made for DSN. Defaults to 10.
	MaxConns int

	// Schema is a PostgreSQL schema, which is created with the tables, or an existing MySQL
	// database. It is quoted, and has at most 63 bytes without quotes, $ or control
	// characters. Defaults to that of the connection at first use.
	Schema string
	// TablePrefix has at most 32 letters, digits and underscores, and does not start with a
	// digit. Defaults to "cap_".
	TablePrefix string
	// SkipSetup disables creating the tables on first use; see SetupSQL.
	SkipSetup bool

	// AllowLoss accepts that a crash of the database can lose confirmed messages. Without it, a send commits
	// synchronously on PostgreSQL whatever synchronous_commit says, and a MySQL or MariaDB server is refused if
	// it confirms commits before they are on its disk. Defaults to false.
	AllowLoss bool

	// Destination identifies the queue to other instances: Start fails while a live instance
	// has a different one. To change the address in a rolling deployment, set it to the
	// previous value, which the error shows. Defaults to address, tables and version.
	Destination string

	// PollInterval is the longest pause between polls of an idle receiver. A Send on the
	// same Transport wakes receivers at once. Defaults to 500 ms.
	PollInterval time.Duration
	// Lease is how long the in-flight messages of a crashed receiver stay claimed. Receive
	// fails if it cannot renew the lease. At least 1 s. Defaults to 10 s.
	Lease time.Duration
	// RequestTimeout bounds each statement, and the time for which the server keeps the locks of a
	// vanished client. Defaults to 10 s.
	RequestTimeout time.Duration
	// MaxMessageBytes is the largest body, at most 256 MiB. On MySQL and MariaDB,
	// max_allowed_packet also applies. Defaults to 16 MiB.
	MaxMessageBytes int
	// MaxAge is the age at which a running Receive deletes unconsumed messages, with a
	// warning. It affects all groups and versions in the tables, so the shortest setting of
	// any service wins. Defaults to no limit.
	MaxAge time.Duration
	// Logger receives background warnings. Defaults to slog.Default().
	Logger *slog.Logger
}

func (c Config) withDefaults() Config {
	if c.Driver == nil {
		c.Driver = noDriver{}
	}
	c.MaxConns = cmp.Or(c.MaxConns, 10)
	c.TablePrefix = cmp.Or(c.TablePrefix, defaultPrefix)
	c.PollInterval = cmp.Or(c.PollInterval, 500*time.Millisecond)
	c.Lease = cmp.Or(c.Lease, 10*time.Second)
	c.RequestTimeout = cmp.Or(c.RequestTimeout, 10*time.Second)
	c.MaxMessageBytes = cmp.Or(c.MaxMessageBytes, 16<<20)
	c.Logger = cmp.Or(c.Logger, slog.Default())
	return c
}

func (c Config) validate() error {
	given := c
	c = c.withDefaults()
	var errs []error
	bad := func(is bool, format string, args ...any) {
		if is {
			errs = append(errs, fmt.Errorf("sqlqueue: "+format, args...))
		}
	}
	bad((c.DSN == "") == (c.DB == nil), "set exactly one of DSN and DB")
	if _, isNone := c.Driver.(noDriver); isNone {
		errs = append(errs, errNoDriver)
	} else if c.DSN != "" {
		if _, err := c.Driver.Connector(c.DSN); err != nil {
			errs = append(errs, fmt.Errorf("sqlqueue: DSN %w", err))
		}
	}
	bad(c.DB != nil && given.MaxConns != 0, "MaxConns applies only to DSN; limit DB with SetMaxOpenConns")
	bad(ctxtx.FollowsContext(c.DB), "DB is from ContextSQLDB, but the queue's statements must not join a handler's transaction; give it the plain pool")
	bad(c.MaxConns < 0, "MaxConns is negative")
	if err := checkSchema(c.Schema); err != nil {
		errs = append(errs, err)
	}
	if err := checkPrefix(c.TablePrefix); err != nil {
		errs = append(errs, err)
	}
	for name, d := range map[string]time.Duration{"PollInterval": c.PollInterval, "RequestTimeout": c.RequestTimeout} {
		bad(d < 0, "%s is negative; use a positive duration, or zero for the default", name)
	}
	bad(c.Lease < time.Second, "Lease is %v; less than 1s cannot be renewed in time", c.Lease)
	bad(c.MaxAge < 0, "MaxAge is negative; use zero to keep messages until they are consumed")
	bad(c.MaxMessageBytes < 0 || c.MaxMessageBytes > 256<<20, "MaxMessageBytes is %d; 1 to 256 MiB are allowed", c.MaxMessageBytes)
	return errors.Join(errs...)
}

func checkSchema(name string) error {
	bad := func(r rune) bool {
		return r == '"' || r == '\'' || r == '`' || r == '$' || r == utf8.RuneError || unicode.IsControl(r)
	}
	if len(name) > 63 || strings.ContainsFunc(name, bad) {
		return fmt.Errorf("sqlqueue: Schema %q must have at most 63 bytes, without quotes, $, control characters and invalid UTF-8", name)
	}
	return nil
}

func checkPrefix(name string) error {
	bad := func(r rune) bool {
		return r != '_' && (r < '0' || r > '9') && (r < 'a' || r > 'z') && (r < 'A' || r > 'Z')
	}
	if len(name) > 32 || strings.ContainsFunc(name, bad) || name[0] >= '0' && name[0] <= '9' {
		return fmt.Errorf("sqlqueue: TablePrefix %q must have at most 32 letters, digits and underscores, and not begin with a digit", name)
	}
	return nil
}

// pool returns DB, or a new pool. A DSN that is wrong gives one that cannot
// connect; Validate says why.
func (c Config) pool() *sql.DB {
	if c.DB != nil {
		return c.DB
	}
	connector, err := c.Driver.Connector(c.DSN)
	if err != nil {
		connector = brokenConnector{}
	}
	db := idletrim.Open(connector, 5*time.Minute)
	db.SetMaxOpenConns(c.MaxConns)
	db.SetMaxIdleConns(c.MaxConns)
	return db
}

// destination names the database and the tables, unless it is given.
func (c Config) destination(version string) string {
	if c.Destination != "" {
		return c.Destination
	}
	where := "a database given as DB"
	if c.DB == nil {
		where = c.Driver.Address(c.DSN)
	}
	return where + " " + c.tableName(c.TablePrefix+"queue") + " " + version
}

// LogValue shows the settings without user and password.
func (c Config) LogValue() slog.Value {
	c = c.withDefaults()
	return slog.GroupValue(
		slog.String("destination", c.destination(defaultVersion)),
		slog.Duration("poll_interval", c.PollInterval),
		slog.Duration("lease", c.Lease),
		slog.Duration("request_timeout", c.RequestTimeout),
		slog.Duration("max_age", c.MaxAge),
	)
}

// String formats LogValue, so printing a Config shows no password.
func (c Config) String() string { return c.LogValue().String() }

// GoString is like String.
func (c Config) GoString() string { return "sqlqueue.Config" + c.String() }

func checkSource(src transport.Source) error {
	if src.Group == "" {
		return errors.New("sqlqueue: source without a group")
	}
	if !isText(src.Group) || len(src.Group) > 2000 {
		return fmt.Errorf("sqlqueue: group %.60q must be valid UTF-8 without NUL, of at most 2000 bytes", src.Group)
	}
	if src.Retry != nil {
		return fmt.Errorf("sqlqueue: group %q asks for broker retry, which this transport does not support; give the group an inbox", src.Group)
	}
	for _, p := range src.Topics {
		if err := transport.CheckPattern(p); err != nil {
			return fmt.Errorf("sqlqueue: group %q: %w", src.Group, err)
		}
	}
	return nil
}

func isText(s string) bool { return utf8.ValidString(s) && !strings.ContainsRune(s, 0) }
