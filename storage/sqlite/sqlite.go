// Package sqlite opens a gormstore.Store on a SQLite file, without cgo. Tested with
// SQLite 3.54 (modernc.org/sqlite through github.com/libtnb/sqlite).
//
// SQLite allows one writer at a time. Open therefore creates one write connection,
// whose transactions take the write lock when they begin, and a few read connections.
// In WAL mode they do not block each other. Several processes may open the same file.
package sqlite

import (
	"database/sql"
	"errors"
	"fmt"
	"net/url"
	"os"
	"path/filepath"
	"runtime"
	"strconv"
	"strings"

	"github.com/libtnb/sqlite"

	"github.com/capbus/gocap/storage/gormstore"
	"github.com/capbus/gocap/storage/internal/gormlog"
)

// memory is the path of a database that lives in this process alone.
const memory = ":memory:"

// Open opens or creates the file at path, whose directory must exist. It creates no
// tables; Migrate or the start of a bus does. Closing the store closes the
// connections.
//
// Store.DB routes read-only transactions, and statements outside a transaction that
// start with SELECT, to the read connections. Everything else queues for the write
// connection in FIFO order, except that heartbeats go first. Temporary tables and
// attached databases exist on one connection only, so use them in a transaction. A
// caller that waits longer than BusyTimeout gets ErrBusy. Usually it already holds a
// transaction and should use that.
//
// SQLite rolls a transaction back when a write in it is cancelled, and after errors
// such as a full disk. Every later statement in it, and Commit, then fails with
// sql.ErrTxDone. This does not cover a transaction started by a BEGIN statement on a
// *sql.Conn. The value passed to Conn.Raw has an Unwrap method that returns the
// driver's connection.
//
// Each connection caches recently used statements that read or write rows, including
// the application's, unless they are very long.
//
// The path ":memory:" opens a private database on a single connection, for tests.
//
// The path may also be written as "sqlite://a.db", "sqlite:a.db", "file:a.db" or
// "Data Source=a.db". Surrounding spaces and quotes are ignored. Parameters may set
// busy_timeout and synchronous, or repeat what Open sets anyway; others are an error. If a
// file has the whole text as its name, Open uses that file and warns on slog.Default().
func Open(path string, cfg Config) (*gormstore.Store, error) {
	path, err := cfg.resolve(path)
	if err != nil {
		return nil, fmt.Errorf("sqlite: open: %w", err)
	}
	if err := cfg.Validate(); err != nil {
		return nil, err
	}
	cfg = cfg.withDefaults()
	if err := checkPath(path); err != nil {
		return nil, err
	}
	p, err := openPool(path, cfg)
	if err != nil {
		return nil, fmt.Errorf("sqlite: open %s: %w", path, err)
	}
	db, err := gormlog.Open(sqlite.New(sqlite.Config{Conn: p}), cfg.gormConfig())
	if err != nil {
		return nil, errors.Join(fmt.Errorf("sqlite: open %s: %w", path, err), p.Close())
	}
	return gormstore.New(db, cfg.store(p)), nil
}

func checkPath(path string) error {
	switch {
	case path == memory:
		return nil
	case strings.ContainsRune(path, 0):
		return errors.New("sqlite: open: the path contains a NUL")
	}
	dir := filepath.Dir(path)
	switch info, err := os.Stat(dir); {
	case errors.Is(err, os.ErrNotExist):
		return fmt.Errorf("sqlite: open %s: the folder %s does not exist", path, dir)
	case err != nil:
		return fmt.Errorf("sqlite: open %s: %w", path, err)
	case !info.IsDir():
		return fmt.Errorf("sqlite: open %s: %s is not a folder", path, dir)
	}
	if info, err := os.Stat(path); err == nil && info.IsDir() {
		return fmt.Errorf("sqlite: open %s: it is a folder", path)
	}
	return nil
}

// pollConns is the number of connections for polling: one for each table.
const pollConns = 2

func openPool(path string, cfg Config) (*pool, error) {
	write, err := openDB(path, cfg, 1, false)
	if err != nil {
		return nil, err
	}
	p := &pool{write: write, read: write, poll: write, wait: cfg.BusyTimeout}
	if path == memory {
		return p, nil
	}
	// The first connection makes the file; the others only read it.
	if err := checkWAL(write); err != nil {
		return nil, errors.Join(err, write.Close())
	}
	read, err := openDB(path, cfg, cfg.Readers, true)
	if err != nil {
		return nil, errors.Join(err, write.Close())
	}
	poll, err := openDB(path, cfg, pollConns, true)
	if err != nil {
		return nil, errors.Join(err, read.Close(), write.Close())
	}
	p.read = read
	p.poll = poll
	return p, nil
}

func openDB(path string, cfg Config, conns int, reading bool) (*sql.DB, error) {
	plain, err := sql.Open(sqlite.DriverName, "") // it only finds the driver
	if err != nil {
		return nil, err
	}
	begin := beginToWrite
	if reading {
		begin = beginToRead
	}
	db := sql.OpenDB(connector{plain.Driver(), dsn(path, cfg, reading), begin, cfg.BusyTimeout})
	if err := plain.Close(); err != nil {
		return nil, errors.Join(err, db.Close())
	}
	db.SetMaxOpenConns(conns)
	db.SetMaxIdleConns(conns)
	return db, nil
}

// checkWAL connects, and makes sure that the file took the WAL mode: SQLite
// keeps another mode silently where WAL is impossible.
func checkWAL(db *sql.DB) error {
	var mode string
	if err := db.QueryRow("PRAGMA journal_mode").Scan(&mode); err != nil { // the busy timeout bounds it
		return err
	}
	if !strings.EqualFold(mode, "wal") {
		return fmt.Errorf("the journal mode stays %q; WAL is needed, which a network file system cannot have", mode)
	}
	return nil
}

// dsn is the data source name of the driver: a URI, so that any path can be
// said. The time formats are those that the gorm dialect expects.
func dsn(path string, cfg Config, reading bool) string {
	q := url.Values{
		"_time_format":  {"sqlite"},
		"_texttotime":   {"1"},
		"_inttotime":    {"1"},
		"_busy_timeout": {strconv.FormatInt(cfg.BusyTimeout.Milliseconds(), 10)},
		"_foreign_keys": {"1"},
		"_synchronous":  {cfg.Synchronous},
	}
	if reading {
		q.Set("_query_only", "1")
	} else {
		q.Set("_txlock", "immediate")
	}
	if path == memory {
		return memory + "?" + q.Encode()
	}
	if !reading {
		q.Set("_journal_mode", "WAL")
	}
	return "file:" + uriPath(path, runtime.GOOS) + "?" + q.Encode()
}

// uriPath writes a path as that of a file: URI, https://www.sqlite.org/uri.html.
func uriPath(path, goos string) string {
	if goos == "windows" {
		path = strings.ReplaceAll(path, `\`, "/")
		if len(path) > 1 && path[1] == ':' {
			path = "/" + path
		}
	}
	path = strings.NewReplacer("%", "%25", "?", "%3f", "#", "%23").Replace(path)
	if strings.HasPrefix(path, "//") {
		// "//" would begin a host.
		path = "//" + path
	}
	return path
}
