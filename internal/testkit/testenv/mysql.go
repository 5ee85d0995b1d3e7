package testenv

import (
	"bytes"
	"os"
	"os/exec"
	"path/filepath"
	"regexp"
	"strconv"
	"strings"
	"syscall"
	"testing"
	"time"
)

// mySQL is MySQL itself, with the restrictions of a hosted server. The shared server of the tests
// is usually MariaDB.
func mySQL() Kind {
	const spec = "mysql-server=8.4.2"
	return Kind{
		Name:      "MySQL",
		Variable:  mariaDB().Variable,
		BinFolder: "GOCAP_MYSQL_BIN",
		Conda:     spec,
		programs:  condaProgram("mysqld", spec),
		dsn:       mysqlDSN,
		process:   mySQLProcess,
		// For the business tables of tests that share the server. StartMySQL leaves it off, and so checks gocap's own.
		fast: []string{"sql-generate-invisible-primary-key=ON"},
	}
}

// StartMySQL runs a MySQL server for one test, and installs it first if necessary. It waits for the
// disk only in its binary log. Settings are as for StartMariaDB.
func StartMySQL(tb testing.TB, settings ...string) *Server {
	tb.Helper()
	Slow(tb)
	k := mySQL()
	if os.Getenv(k.BinFolder) == "" {
		if err := k.InstallConda(tb.Context()); err != nil {
			tb.Log(err)
			Missing(tb, "cannot start MySQL: install "+k.installation()+", or set "+k.BinFolder)
		}
	}
	needPrograms(tb, k)
	return startForTest(tb, k, own{settings: settings})
}

// RerunOnMySQL runs the named tests or subtests of the calling package again, with MySQL as their shared server.
// It is part of the full tier.
func RerunOnMySQL(t *testing.T, names ...string) {
	t.Helper()
	Full(t)
	server := StartMySQL(t)
	pattern := strings.ReplaceAll("^"+strings.Join(names, "$|^")+"$", "/", "$/^")
	//nolint:gosec // the test binary itself
	cmd := exec.CommandContext(t.Context(), os.Args[0], "-test.v", "-test.parallel=4", "-test.run="+pattern)
	cmd.Env = append(os.Environ(), server.kind.Variable+"="+server.DSN, MissingVariable+"=")
	out, err := cmd.CombinedOutput()
	if err != nil {
		t.Fatalf("on MySQL: %v\n%s", err, out)
	}
	t.Logf("on MySQL:\n%s", bytes.Join(regexp.MustCompile(`(?m)^--- PASS: .*`).FindAll(out, -1), []byte("\n")))
	for _, name := range names {
		if !strings.Contains(string(out), "--- PASS: "+name+" ") {
			t.Errorf("%s has not run on MySQL", name)
		}
	}
}

func mySQLProcess(o own) (node, error) {
	server, err := mySQL().find("mysqld")
	if err != nil {
		return nil, err
	}
	common := []string{
		server, "--no-defaults", "--datadir=" + filepath.Join(o.dir, "data"), "--tmpdir=" + o.dir,
		"--innodb-flush-method=nosync", "--innodb-doublewrite=0",
	}
	if os.Geteuid() == 0 {
		common = append(common, "--user=root") // no other user can read root's cache folder
	}
	if err := prepare(o.dir, "", append(common, "--initialize-insecure")...); err != nil {
		return nil, err
	}
	args := append(common,
		"--bind-address=127.0.0.1", "--port="+strconv.Itoa(o.port), "--socket=s", "--pid-file=pid", "--max-connections=300",
		"--mysqlx=OFF",   // it would listen on every address
		"--tls-version=", // tests read statements on the wire
		"--sql-require-primary-key=ON", "--gtid-mode=ON", "--enforce-gtid-consistency=ON",
	)
	for _, setting := range o.settings {
		args = append(args, "--"+setting)
	}
	return &process{dir: o.dir, args: args, env: environment(o.dir), watch: o.watch, end: syscall.SIGTERM, grace: 20 * time.Second}, nil
}
