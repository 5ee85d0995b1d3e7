package testenv

import (
	"fmt"
	"net"
	"net/url"
	"os"
	"path/filepath"
	"slices"
	"strings"
	"syscall"
	"time"
)

func pgpool() Kind {
	return Kind{
		Name:      "Pgpool-II",
		BinFolder: "GOCAP_PGPOOL_BIN",
		Package:   "pgpool2",
		programs: []program{{"pgpool", []string{
			"/usr/sbin", "/usr/bin", "/opt/homebrew/opt/pgpool-ii/bin", "/usr/local/opt/pgpool-ii/bin",
		}}},
		service: "pgpool",
		dsn:     postgresDSN,
		config:  pgpoolConfig,
		process: pgpoolProcess,
	}
}

func pgpoolProcess(o own) (node, error) {
	program, err := pgpool().find("pgpool")
	if err != nil {
		return nil, err
	}
	text, err := pgpoolConfig(o)
	if err != nil {
		return nil, err
	}
	config := filepath.Join(o.dir, "pgpool.conf")
	if err := os.WriteFile(config, []byte(text), 0o600); err != nil {
		return nil, err
	}
	administrators := filepath.Join(o.dir, "pcp.conf")
	if err := os.WriteFile(administrators, nil, 0o600); err != nil {
		return nil, err
	}
	if err := prepare(o.dir, "postgres"); err != nil {
		return nil, err
	}
	return &process{
		dir: o.dir, args: []string{program, "-n", "-f", config, "-F", administrators}, env: environment(o.dir), watch: o.watch, user: "postgres",
		end: syscall.SIGINT, grace: 20 * time.Second, // only an orderly end frees its shared memory
	}, nil
}

// pgpoolConfig is the text of pgpool.conf. Its paths are relative to the server's folder, whose own path may be
// too long for a socket. Pgpool-II ignores the names of settings that belong to another version.
func pgpoolConfig(o own) (string, error) {
	u, err := url.Parse(o.target)
	if err != nil {
		return "", fmt.Errorf("testenv: the target of Pgpool-II is not a URL: %w", err)
	}
	host, port, err := net.SplitHostPort(u.Host)
	if err != nil {
		return "", fmt.Errorf("testenv: the target of Pgpool-II: %w", err)
	}
	lines := []string{
		"backend_clustering_mode = 'streaming_replication'",
		"backend_hostname0 = '" + host + "'",
		"backend_port0 = " + port,
		"backend_weight0 = 1",
		"backend_flag0 = 'ALWAYS_PRIMARY|DISALLOW_TO_FAILOVER'",
		"load_balance_mode = off",
		"sr_check_period = 0",
		"listen_addresses = '127.0.0.1'",
		fmt.Sprintf("port = %d", o.port),
		"pcp_listen_addresses = ''",
		"socket_dir = '.'",
		"unix_socket_directories = '.'",
		"pcp_socket_dir = '.'",
		"pid_file_name = 'pgpool.pid'",
		"logdir = '.'",
		"work_dir = '.'",
		"pool_passwd = ''",
	}
	lines = slices.DeleteFunc(lines, func(line string) bool { // a repeated backend_flag does not replace the first
		name, _, _ := strings.Cut(line, "=")
		return slices.ContainsFunc(o.settings, func(given string) bool { return strings.HasPrefix(given, name+"=") })
	})
	return strings.Join(append(lines, o.settings...), "\n") + "\n", nil
}
