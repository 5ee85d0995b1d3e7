package torture

import (
	"cmp"
	"context"
	"crypto/rand"
	"net/url"
	"path/filepath"
	"strings"
	"testing"
	"time"

	driver "github.com/go-sql-driver/mysql"
	gormmysql "gorm.io/driver/mysql"
	"gorm.io/gorm"
	"gorm.io/gorm/logger"

	"github.com/capbus/gocap/internal/testkit/testenv"
	"github.com/capbus/gocap/storage/gormstore"
	"github.com/capbus/gocap/storage/mysql"
	"github.com/capbus/gocap/storage/postgres"
	"github.com/capbus/gocap/storage/sqlite"
)

// A dialect is one kind of SQL database.
type dialect struct {
	name   string
	server func(testing.TB) string                                 // the tests' own; nil: a file
	own    func(tb testing.TB, settings ...string) *testenv.Server // one that may be restarted
	named  func(server, name string) (addr string)
	host   func(addr string) string
	// open opens it. Via, unless "", is dialled instead of the host in addr.
	open func(addr, via string) (*gormstore.Store, error)

	number string   // type of a column that counts
	now    string   // microseconds since 1970
	cut    string   // ends the connection that says so
	kept   string   // microseconds from the last change of a row to its expiry
	audit  []string // triggers
}

func quietly() *gorm.Config {
	return &gorm.Config{Logger: logger.Discard, SkipDefaultTransaction: true}
}

const conns = 8

func dialects() []dialect {
	return []dialect{{
		name: "postgres", server: testenv.Postgres, own: testenv.StartPostgres,
		named: func(server, name string) string { return withURL(server, func(u *url.URL) { u.Path = "/" + name }) },
		host:  hostOfURL,
		open: func(addr, via string) (*gormstore.Store, error) {
			if via != "" {
				addr = withURL(addr, func(u *url.URL) { u.Host = via })
			}
			return postgres.Open(addr, postgres.Config{MaxConns: conns, GORM: quietly()})
		},
		number: "bigint GENERATED ALWAYS AS IDENTITY PRIMARY KEY",
		now:    "(extract(epoch FROM clock_timestamp()) * 1000000)::bigint",
		cut:    "SELECT pg_terminate_backend(pg_backend_pid())",
		kept:   "(extract(epoch FROM expires_at - updated_at) * 1000000)::bigint",
		audit:  postgresAudit(),
	}, {
		name: "mariadb", server: testenv.MySQL, own: testenv.StartMariaDB,
		named: func(server, name string) string { return withDSN(server, func(c *driver.Config) { c.DBName = name }) },
		host: func(addr string) (host string) {
			withDSN(addr, func(c *driver.Config) { host = c.Addr })
			return host
		},
		open: func(addr, via string) (*gormstore.Store, error) {
			if via != "" {
				addr = withDSN(addr, func(c *driver.Config) { c.Addr = via })
			}
			return mysql.Open(addr, mysql.Config{MaxConns: conns, GORM: quietly()})
		},
		number: "bigint AUTO_INCREMENT PRIMARY KEY",
		now:    "TIMESTAMPDIFF(MICROSECOND, '1970-01-01', UTC_TIMESTAMP(6))",
		cut:    "KILL CONNECTION_ID()",
		kept:   "expires_at - updated_at",
		audit:  mariaDBAudit(),
	}, {
		name: "sqlite",
		open: func(addr, _ string) (*gormstore.Store, error) {
			return sqlite.Open(addr, sqlite.Config{Synchronous: "NORMAL", AllowLoss: true, GORM: quietly()})
		},
		number: "INTEGER PRIMARY KEY AUTOINCREMENT",
		now:    "CAST(unixepoch('subsec') * 1000000 AS INTEGER)",
		cut:    "SELECT no_such_function()",
		kept:   "expires_at - updated_at",
		audit:  sqliteAudit(),
	}}
}

func (d dialect) database() database {
	db := database{name: d.name, server: d.server, own: d.own, place: d.place}
	if d.host != nil {
		db.hosts = func(addr string) []string { return []string{d.host(addr)} }
	}
	db.open = func(addr string, via []string) (shop, error) {
		store, err := d.open(addr, strings.Join(via, ""))
		return sqlShop{d, store}, err
	}
	if d.name == "mariadb" {
		db.openOwn = func(addr string, via []string) (shop, error) {
			store, err := openOwnMySQL(addr, strings.Join(via, ""))
			return sqlShop{d, store}, err
		}
	}
	return db
}

// openOwnMySQL uses gorm's usual DSN, with the timeouts that the manual asks for.
func openOwnMySQL(addr, via string) (*gormstore.Store, error) {
	db, err := gorm.Open(gormmysql.Open(withDSN(addr, func(c *driver.Config) {
		c.Addr = cmp.Or(via, c.Addr)
		c.ParseTime = true
		c.Timeout = 5 * time.Second
		c.ReadTimeout = 15 * time.Second
	})), quietly())
	if err != nil {
		return nil, err
	}
	pool, err := db.DB()
	if err != nil {
		return nil, err
	}
	pool.SetMaxOpenConns(conns)
	pool.SetMaxIdleConns(conns)
	return gormstore.New(db, gormstore.Config{Closer: pool}), nil
}

func (d dialect) place(tb testing.TB, server string) (addr string) {
	tb.Helper()
	if d.server == nil {
		return filepath.Join(tb.TempDir(), "shop.db")
	}
	name := "gocap_torture_" + strings.ToLower(rand.Text()[:10])
	store, err := d.open(server, "")
	must(tb, err)
	must(tb, store.DB().Exec("CREATE DATABASE "+name).Error)
	tb.Cleanup(func() {
		ctx, cancel := context.WithTimeout(context.WithoutCancel(tb.Context()), patience)
		defer cancel()
		text := "DROP DATABASE " + name
		if d.name == "postgres" {
			text += " WITH (FORCE)"
		}
		must(tb, store.DB().WithContext(ctx).Exec(text).Error)
		must(tb, store.Close())
	})
	return d.named(server, name)
}

// What a trigger notes: a final row that is changed, but for a callback that was
// made, or deleted; retries that go down or up by more than one. An unmatched row
// is deleted when its subscription is there, and a delayed one when it is cancelled.

func postgresAudit() (audit []string) {
	audit = []string{`CREATE FUNCTION note() RETURNS trigger LANGUAGE plpgsql AS $$ BEGIN
		INSERT INTO violations VALUES (TG_ARGV[0] || ' ' || TG_TABLE_NAME || ' ' || OLD.id); RETURN NULL; END $$`}
	for _, table := range []string{"cap_published", "cap_received"} {
		audit = append(audit,
			`CREATE TRIGGER audit_final AFTER UPDATE ON `+table+` FOR EACH ROW WHEN (`+unlessRepaired(table)+`OLD.expires_at IS NOT NULL AND `+
				`(OLD.expires_at, OLD.status, OLD.retries) IS DISTINCT FROM (NEW.expires_at, NEW.status, NEW.retries)) EXECUTE FUNCTION note('final')`,
			`CREATE TRIGGER audit_retries AFTER UPDATE ON `+table+` FOR EACH ROW WHEN (`+unlessRepaired(table)+`(NEW.retries < OLD.retries OR NEW.retries > OLD.retries + 1)) `+
				`EXECUTE FUNCTION note('retries')`)
	}
	return append(audit,
		`CREATE TRIGGER audit_delete AFTER DELETE ON cap_published FOR EACH ROW WHEN (OLD.status <> 1) EXECUTE FUNCTION note('deleted')`,
		`CREATE TRIGGER audit_delete AFTER DELETE ON cap_received FOR EACH ROW WHEN (OLD.subscriber <> '') EXECUTE FUNCTION note('deleted')`)
}

func mariaDBAudit() (audit []string) {
	for _, table := range []string{"cap_published", "cap_received"} {
		on := ` ON ` + table + ` FOR EACH ROW IF `
		note := func(what string) string {
			return ` THEN INSERT INTO violations VALUES (concat('` + what + ` ` + table + ` ', hex(OLD.id))); END IF`
		}
		audit = append(audit,
			`CREATE TRIGGER `+table+`_final AFTER UPDATE`+on+unlessRepaired(table)+`OLD.expires_at IS NOT NULL AND (NOT OLD.expires_at <=> NEW.expires_at `+
				`OR OLD.status <> NEW.status OR OLD.retries <> NEW.retries)`+note("final"),
			`CREATE TRIGGER `+table+`_retries AFTER UPDATE`+on+unlessRepaired(table)+`(NEW.retries < OLD.retries OR NEW.retries > OLD.retries + 1)`+note("retries"))
		unless := `OLD.status <> 1 AND `
		if table == "cap_received" {
			unless = `OLD.subscriber <> '' AND `
		}
		audit = append(audit, `CREATE TRIGGER `+table+`_delete AFTER DELETE`+on+unless+`1`+note("deleted"))
	}
	return audit
}

func sqliteAudit() (audit []string) {
	for _, table := range []string{"cap_published", "cap_received"} {
		note := func(what string) string {
			return ` BEGIN INSERT INTO violations VALUES ('` + what + ` ` + table + ` ' || hex(OLD.id)); END`
		}
		audit = append(audit,
			`CREATE TRIGGER `+table+`_final AFTER UPDATE ON `+table+` WHEN `+unlessRepaired(table)+`OLD.expires_at IS NOT NULL AND `+
				`(OLD.expires_at IS NOT NEW.expires_at OR OLD.status <> NEW.status OR OLD.retries <> NEW.retries)`+note("final"),
			`CREATE TRIGGER `+table+`_retries AFTER UPDATE ON `+table+` WHEN `+unlessRepaired(table)+`(NEW.retries < OLD.retries OR NEW.retries > OLD.retries + 1)`+note("retries"))
	}
	return append(audit,
		`CREATE TRIGGER published_delete AFTER DELETE ON cap_published WHEN OLD.status <> 1 BEGIN INSERT INTO violations VALUES ('deleted cap_published ' || hex(OLD.id)); END`,
		`CREATE TRIGGER received_delete AFTER DELETE ON cap_received WHEN OLD.subscriber <> '' BEGIN INSERT INTO violations VALUES ('deleted cap_received ' || hex(OLD.id)); END`)
}

func withURL(addr string, change func(u *url.URL)) string {
	u, err := url.Parse(addr)
	if err != nil {
		panic("an address of the tests: " + err.Error())
	}
	change(u)
	return u.String()
}

func hostOfURL(addr string) (host string) {
	withURL(addr, func(u *url.URL) { host = u.Host })
	return host
}

func withDSN(addr string, change func(c *driver.Config)) string {
	c, err := driver.ParseDSN(addr)
	if err != nil {
		panic("an address of the tests: " + err.Error())
	}
	change(c)
	return c.FormatDSN()
}
