package sqlite

import (
	"errors"
	"fmt"
	"log/slog"
	"maps"
	"slices"
	"strings"
	"time"

	"github.com/capbus/gocap/internal/address"
)

// resolve returns the path of an address, and applies its settings to c.
func (c *Config) resolve(given string) (string, error) {
	f, err := address.SQLite(given)
	if err != nil {
		return "", err
	}
	if f.Literal {
		if address.Detect(given) != address.KindSQLite || address.HasPassword(given) {
			given = address.Hidden
		}
		slog.Warn("opening a SQLite file whose name includes quotes, spaces or connection settings; "+
			"stop the service and give the file, with its -wal and -shm files, the plain name", "file", given)
	}
	if f.Settings["mode"] == "memory" {
		f.Path = memory
	}
	if f.Path == memory && f.Settings["cache"] == "shared" {
		return "", errors.New("a database in memory cannot be shared; remove cache=shared and use Store.DB")
	}
	if _, ok := f.Settings["password"]; ok {
		return "", errors.New("the address has a password, but encrypted databases are not supported")
	}
	for _, name := range slices.Sorted(maps.Keys(f.Settings)) {
		if !c.apply(name, f.Settings[name]) {
			return "", fmt.Errorf("the setting %.40q is unsupported, or conflicts with Config or with WAL mode and foreign keys; "+
				"remove it from the address, or open the database with gorm and call gormstore.New", name)
		}
	}
	return f.Path, nil
}

// apply reports whether Open can honour a setting of the address.
func (c *Config) apply(name, value string) bool {
	oneOf := func(values ...string) bool { return slices.Contains(values, value) }
	switch name {
	case "foreign_keys", "fk":
		return oneOf("1", "on", "true", "yes")
	case "journal_mode", "journal":
		return oneOf("wal")
	case "txlock":
		return oneOf("immediate")
	case "mode":
		return oneOf("rwc", "readwritecreate", "memory")
	case "cache": // connections see the same file either way
		return oneOf("shared", "private", "default")
	case "version":
		return oneOf("3")
	case "busy_timeout", "timeout":
		d, err := time.ParseDuration(value + "ms")
		return err == nil && d > 0 && setOnce(&c.BusyTimeout, d)
	case "synchronous", "sync":
		return oneOf("normal", "full") && setOnce(&c.Synchronous, strings.ToUpper(value))
	}
	return false
}

// setOnce sets a field unless it has another value already.
func setOnce[T comparable](field *T, value T) bool {
	var zero T
	if *field == zero {
		*field = value
	}
	return *field == value
}
