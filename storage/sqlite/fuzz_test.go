package sqlite

import (
	"net/url"
	"os"
	"path/filepath"
	"slices"
	"strings"
	"testing"

	"gorm.io/gorm"
	"gorm.io/gorm/logger"

	"github.com/capbus/gocap/internal/address"
)

// FuzzURI: the URI of a path is that of this path, with our own parameters.
func FuzzURI(f *testing.F) {
	for _, path := range []string{"a.db", "/x y/50%?#.db", "//x", `a\b`, "a?mode=memory&cache=shared", "a%00", "é", "file:a"} {
		f.Add(path)
	}
	f.Fuzz(func(t *testing.T, path string) {
		if path == "" || strings.ContainsRune(path, 0) || path == memory || strings.HasPrefix(path, "file:") {
			return // refused, or no file
		}
		name, query, _ := strings.Cut(strings.TrimPrefix(dsn(path, Config{}.withDefaults(), false), "file:"), "?")
		got, err := url.PathUnescape(name)
		got = strings.TrimPrefix(got, "//") // the host, which is empty
		if err != nil || got != path || strings.ContainsAny(name, "?#") {
			t.Errorf("%q is as %q, %v", path, name, err)
		}
		if q, err := url.ParseQuery(query); err != nil || len(q) != 8 || q.Get("_synchronous") != "FULL" {
			t.Errorf("%q has parameters %q, %v", path, query, err)
		}
	})
}

// FuzzFile: the database is in the file of that name, and in no other; tables
// have the names that were asked for.
func FuzzFile(f *testing.F) {
	for _, s := range []struct{ name, prefix string }{
		{"a.db", "cap_"}, {"a?mode=memory", "_"}, {"50%#.db", "Select"}, {"%2e%2e", "x"}, {"ä'\";", "cap_"}, {"a b", "a;b"}, {":memory: ", "cap_"},
	} {
		f.Add(s.name, s.prefix)
	}
	f.Fuzz(func(t *testing.T, name, prefix string) {
		if name != filepath.Base(name) || name == "." || name == ".." || len(name) > 100 || strings.ContainsRune(name, 0) {
			return // not a name in this folder
		}
		dir := t.TempDir()
		if _, err := address.SQLite("file:" + url.PathEscape(filepath.Join(dir, name))); err != nil {
			return // it looks like a mistyped address
		}
		s, err := Open("file:"+url.PathEscape(filepath.Join(dir, name)), Config{TablePrefix: prefix, Synchronous: "NORMAL", AllowLoss: true, GORM: &gorm.Config{Logger: logger.Discard}})
		if err != nil {
			if (Config{TablePrefix: prefix}).Validate() == nil {
				t.Fatal(err)
			}
			return
		}
		defer s.Close() //nolint:errcheck // what counts has been read
		if err := s.Migrate(t.Context()); err != nil {
			t.Fatal(err)
		}
		if prefix == "" {
			prefix = "cap_"
		}
		var tables []string
		if err := s.DB().Raw(`SELECT name FROM sqlite_master WHERE type = 'table' AND name NOT LIKE 'sqlite\_%' ESCAPE '\' ORDER BY name`).Scan(&tables).Error; err != nil {
			t.Fatal(err)
		}
		want := []string{prefix + "bus_metadata", prefix + "instances", prefix + "lock", prefix + "migrations", prefix + "published", prefix + "received"}
		if !slices.Equal(tables, want) {
			t.Errorf("tables are %q, want %q", tables, want)
		}
		files, err := os.ReadDir(dir)
		if err != nil {
			t.Fatal(err)
		}
		for _, file := range files {
			if !strings.HasPrefix(file.Name(), name) {
				t.Errorf("there is a file %q beside %q", file.Name(), name)
			}
		}
	})
}
