package testenv

import (
	"context"
	"fmt"
	"os"
	"path/filepath"
	"slices"
	"strconv"
	"strings"
	"syscall"
	"testing"
	"time"
)

func rabbitMQ() Kind {
	return Kind{
		Name:      "RabbitMQ",
		Variable:  "GOCAP_RABBITMQ_URL",
		Default:   rabbitURL("127.0.0.1:5672"),
		BinFolder: "GOCAP_RABBITMQ_BIN",
		Package:   "rabbitmq-server",
		programs: []program{
			// What Debian has in PATH switches to the system's user and settings;
			// the program itself stands in this folder.
			{"rabbitmq-server", []string{
				"/usr/lib/rabbitmq/bin", "/opt/homebrew/opt/rabbitmq/sbin", "/usr/local/opt/rabbitmq/sbin",
			}},
			{"epmd", []string{"/usr/lib/erlang/bin", "/usr/local/lib/erlang/bin", "/opt/homebrew/opt/erlang/bin"}},
		},
		config:  func(o own) (string, error) { return strings.Join(o.settings, "\n"), nil },
		service: "rabbitmq",
		dsn:     rabbitURL,
		process: rabbitMQProcess,
	}
}

func rabbitURL(addr string) string { return "amqp://guest:guest@" + addr + "/" }

func rabbitMQProcess(o own) (node, error) {
	k := rabbitMQ()
	server, err := k.find("rabbitmq-server")
	if err != nil {
		return nil, err
	}
	conf := filepath.Join(o.dir, "rabbitmq.conf")
	lines := append([]string{
		"listeners.tcp.default = " + loopback(o.port),
		"disk_free_limit.absolute = 10MB", // publishers stop below it
	}, o.settings...)
	name := func(port int) string { return fmt.Sprintf("gocap-%d@localhost", port) }
	for i, port := range o.peers {
		lines = append(lines, fmt.Sprintf("cluster_formation.classic_config.nodes.%d = %s", i+1, name(port)))
	}
	if err := os.WriteFile(conf, []byte(strings.Join(lines, "\n")+"\n"), 0o600); err != nil {
		return nil, err
	}
	empty := filepath.Join(o.dir, "empty")
	if err := os.WriteFile(empty, nil, 0o600); err != nil {
		return nil, err
	}
	plugins := filepath.Join(o.dir, "enabled_plugins")
	enabled := "[].\n"
	if slices.ContainsFunc(o.settings, func(s string) bool { return strings.HasPrefix(s, "auth_oauth2.") }) {
		enabled = "[rabbitmq_auth_backend_oauth2].\n"
	}
	if err := os.WriteFile(plugins, []byte(enabled), 0o600); err != nil {
		return nil, err
	}
	names, dist, err := erlangPorts(o)
	if err != nil {
		return nil, err
	}
	epmd, nameServer, err := epmdProcess(o, names)
	if err != nil {
		return nil, err
	}
	env := append(
		nameServer,
		"RABBITMQ_NODENAME="+name(dist),
		"RABBITMQ_CONFIG_FILE="+conf,
		"RABBITMQ_CONF_ENV_FILE="+empty, // not that of the system
		"RABBITMQ_ENABLED_PLUGINS_FILE="+plugins,
		"RABBITMQ_MNESIA_BASE="+filepath.Join(o.dir, "data"),
		"RABBITMQ_LOG_BASE="+o.dir,
		"RABBITMQ_LOGS=-",
		"RABBITMQ_PID_FILE="+filepath.Join(o.dir, "pid"),
		"RABBITMQ_DIST_PORT="+strconv.Itoa(dist),
		"ERL_MAX_PORTS=4096", // where no limit is set, Erlang sizes a table by it
		// Then the script becomes the server instead of waiting for it.
		"RUNNING_UNDER_SYSTEMD=true",
		"RABBITMQ_SERVER_ADDITIONAL_ERL_ARGS=+S 2:2 +sbwt none -kernel inet_dist_use_interface {127,0,0,1}",
	)
	return &process{
		dir: o.dir, args: []string{server}, env: environment(o.dir, env...), watch: o.watch,
		end: syscall.SIGTERM, grace: 30 * time.Second,
		also: epmd,
	}, nil
}

// epmdProcess returns a name server on loopback, and the environment in which Erlang uses it. The
// one that a node starts by itself would listen on every address, and outlive the node.
func epmdProcess(o own, port int) (_ *process, env []string, _ error) {
	epmd, err := rabbitMQ().find("epmd")
	if err != nil {
		return nil, nil, err
	}
	env = []string{"ERL_EPMD_PORT=" + strconv.Itoa(port), "ERL_EPMD_ADDRESS=127.0.0.1"}
	return &process{dir: o.dir, args: []string{epmd}, env: environment(o.dir, env...), watch: o.watch, end: syscall.SIGTERM, grace: time.Second}, env, nil
}

// StartEPMD runs Erlang's name server for a test that starts RabbitMQ itself. It returns the
// environment variables for the nodes and for rabbitmqctl.
func StartEPMD(tb testing.TB) (env []string) {
	tb.Helper()
	k := rabbitMQ()
	needPrograms(tb, k)
	k.ready = func(context.Context, string) error { return nil } // an open port suffices
	k.process = func(o own) (_ node, err error) {
		var p *process
		p, env, err = epmdProcess(o, o.port)
		return p, err
	}
	startForTest(tb, k, own{})
	return env
}

// erlangPorts returns the ports of a node's name server and of its distribution. The nodes of a
// cluster also get the same cookie, and share whichever name server starts first.
func erlangPorts(o own) (names, dist int, err error) {
	if o.peers != nil {
		return o.registry, o.peers[o.index], os.WriteFile(filepath.Join(o.dir, ".erlang.cookie"), []byte(o.secret), 0o600)
	}
	if names, err = freePort(); err != nil {
		return 0, 0, err
	}
	dist, err = freePort()
	return names, dist, err
}
