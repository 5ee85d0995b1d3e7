package sqlite_test

import (
	"bytes"
	"log"
	"os"
	"path/filepath"
	"strings"
	"testing"

	"github.com/capbus/gocap/storage/sqlite"
)

func TestAddressFormsOpenTheSameFile(t *testing.T) {
	t.Parallel()
	path := filepath.Join(t.TempDir(), "a.db")
	must(t, open(t, path).DB().Exec("CREATE TABLE marker (n int)").Error)
	for _, form := range []string{`"*"`, " *\r\n", "sqlite://*", "sqlite:*", "file:*", "*?_pragma=foreign_keys(1)", "Data Source=*;Cache=Shared"} {
		if !open(t, strings.Replace(form, "*", path, 1)).DB().Migrator().HasTable("marker") {
			t.Errorf("%q opened another database", form)
		}
	}
	var timeout int
	must(t, open(t, path+"?_pragma=busy_timeout(9000)", func(c *sqlite.Config) { c.BusyTimeout = 0 }).DB().Raw("PRAGMA busy_timeout").Scan(&timeout).Error)
	if timeout != 9000 {
		t.Errorf("busy_timeout is %d, want 9000", timeout)
	}
}

func TestFileWithTheLiteralNameStillOpens(t *testing.T) {
	t.Chdir(t.TempDir())
	var logged bytes.Buffer
	defer log.SetOutput(log.Writer())
	log.SetOutput(&logged)
	for _, name := range []string{`"a.db"`, "a.db?_pragma=unknown(1)", "Data Source=a.db", "sqlite:a.db"} {
		old := open(t, "sqlite://old.db")
		must(t, old.DB().Exec("CREATE TABLE marker (n int)").Error)
		must(t, old.Close())
		must(t, os.Rename("old.db", name))
		logged.Reset()
		if !open(t, name).DB().Migrator().HasTable("marker") || !strings.Contains(logged.String(), "the plain name") {
			t.Errorf("%q: want the existing data and a warning; log: %s", name, &logged)
		}
	}
}
