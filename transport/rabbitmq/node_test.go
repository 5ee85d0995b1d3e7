package rabbitmq_test

import (
	"context"
	"fmt"
	"os"
	"os/exec"
	"path/filepath"
	"slices"
	"strings"
	"syscall"
	"testing"
	"time"

	amqp091 "github.com/rabbitmq/amqp091-go"

	"github.com/capbus/gocap/internal/testkit/testenv"
)

// slowly bounds what Erlang's programs do: each is seconds of work for a processor that
// others want, too.
const slowly = 3 * time.Minute

// node is a broker of a test's own, which it may stop, kill and alarm.
type node struct {
	t      *testing.T
	name   string
	dir    string
	port   string
	env    []string
	bin    string
	cmd    *exec.Cmd
	exited chan struct{}
}

// newNode makes the folder of a node, with more lines of configuration. It runs
// from start on.
func newNode(t *testing.T, conf ...string) *node {
	t.Helper()
	return newNodeWith(t, testenv.StartEPMD(t), conf...)
}

// newNodeWith is newNode with a given name server, which the nodes of a cluster share.
func newNodeWith(t *testing.T, epmd []string, conf ...string) *node {
	t.Helper()
	kinds := testenv.Kinds()
	bin, err := kinds[slices.IndexFunc(kinds, func(k testenv.Kind) bool { return k.Name == "RabbitMQ" })].Binaries()
	if err != nil {
		testenv.Missing(t, "cannot start a private RabbitMQ node: install the package rabbitmq-server, or set GOCAP_RABBITMQ_BIN")
	}
	dir := t.TempDir()
	n := &node{t: t, name: "gocap-" + newID()[20:] + "@localhost", dir: dir, port: fmt.Sprint(testenv.FreePort(t)), bin: bin}
	write(t, filepath.Join(dir, "plugins"), "[].")
	write(t, filepath.Join(dir, "env.conf"), "")
	n.configure(conf...)
	// For an unacknowledged delivery; there are no lines of rabbitmq.conf for it.
	write(t, filepath.Join(dir, "advanced.config"), "[{rabbit, [{channel_tick_interval, 500}]}].")
	n.env = append(slices.Concat(os.Environ(), epmd),
		"HOME="+dir, "RABBITMQ_NODENAME="+n.name, "RABBITMQ_DIST_PORT="+fmt.Sprint(testenv.FreePort(t)),
		"RABBITMQ_MNESIA_BASE="+filepath.Join(dir, "mnesia"), "RABBITMQ_LOG_BASE="+filepath.Join(dir, "log"),
		"RABBITMQ_CONFIG_FILE="+filepath.Join(dir, "rabbitmq"), "RABBITMQ_CONF_ENV_FILE="+filepath.Join(dir, "env.conf"),
		"RABBITMQ_ENABLED_PLUGINS_FILE="+filepath.Join(dir, "plugins"), "RABBITMQ_PID_FILE="+filepath.Join(dir, "pid"),
		"RABBITMQ_SERVER_ADDITIONAL_ERL_ARGS=+S 2:2 +sbwt none -kernel inet_dist_use_interface {127,0,0,1}",
		"RABBITMQ_ADVANCED_CONFIG_FILE="+filepath.Join(dir, "advanced.config"),
	)
	t.Cleanup(func() { n.signal(syscall.SIGKILL) })
	return n
}

// configure writes the configuration for the next start.
func (n *node) configure(conf ...string) {
	n.t.Helper()
	write(n.t, filepath.Join(n.dir, "rabbitmq.conf"), strings.Join(append([]string{
		"listeners.tcp.default = 127.0.0.1:" + n.port,
		"log.console = false",
	}, conf...), "\n")+"\n")
}

func (n *node) url() string  { return "amqp://guest:guest@" + n.host() + "/" }
func (n *node) host() string { return "127.0.0.1:" + n.port }

// boot starts the node and does not wait.
func (n *node) boot() {
	n.t.Helper()
	n.cmd = exec.CommandContext(context.WithoutCancel(n.t.Context()), filepath.Join(n.bin, "rabbitmq-server")) //nolint:gosec // a test starts a broker
	n.cmd.Env, n.cmd.Dir = n.env, n.dir
	n.cmd.SysProcAttr = ownGroup()
	log, err := os.OpenFile(filepath.Join(n.dir, "out"), os.O_CREATE|os.O_APPEND|os.O_WRONLY, 0o600)
	must(n.t, err)
	n.cmd.Stdout, n.cmd.Stderr = log, log
	must(n.t, n.cmd.Start())
	n.exited = make(chan struct{})
	go func(cmd *exec.Cmd, exited chan struct{}) {
		defer close(exited)
		_ = cmd.Wait()
		_ = log.Close()
	}(n.cmd, n.exited)
}

// start returns when the node takes connections.
func (n *node) start() {
	n.t.Helper()
	n.boot()
	n.up()
}

// up waits for an independent client's first success, and says when it was.
func (n *node) up() time.Time {
	n.t.Helper()
	for deadline := time.Now().Add(slowly); time.Now().Before(deadline) && !n.gone(); pause() {
		if n.ask() == nil {
			return time.Now()
		}
	}
	out, _ := os.ReadFile(filepath.Join(n.dir, "out"))
	n.t.Fatalf("the node did not start: %s", out)
	return time.Time{}
}

// ask has an independent client connect and do something.
func (n *node) ask() error {
	c, err := amqp091.DialConfig(n.url(), amqp091.Config{Dial: amqp091.DefaultDial(10 * time.Second)})
	if err != nil {
		return err
	}
	defer func() { _ = c.CloseDeadline(time.Now().Add(time.Second)) }()
	ch, err := c.Channel()
	if err == nil {
		_, err = ch.QueueDeclare("", false, true, true, false, nil)
	}
	return err
}

func (n *node) gone() bool {
	select {
	case <-n.exited:
		return true
	default:
		return false
	}
}

// signal ends the node and waits until it has gone.
func (n *node) signal(s syscall.Signal) {
	n.t.Helper()
	if n.cmd == nil {
		return
	}
	_ = signalGroup(n.cmd.Process, s)
	select {
	case <-n.exited:
	case <-time.After(slowly):
		n.t.Errorf("the node did not end by signal %v", s)
	}
	n.cmd = nil
}

// ctl runs rabbitmqctl on the node.
func (n *node) ctl(args ...string) string {
	n.t.Helper()
	ctx, cancel := context.WithTimeout(n.t.Context(), slowly)
	defer cancel()
	cmd := exec.CommandContext(ctx, filepath.Join(n.bin, "rabbitmqctl"), append([]string{"-q"}, args...)...) //nolint:gosec // what a test asks of its broker
	cmd.Env = n.env
	out, err := cmd.CombinedOutput()
	if err != nil {
		n.t.Fatalf("rabbitmqctl %v: %v: %s", args, err, out)
	}
	return string(out)
}

func write(t *testing.T, file, text string) {
	t.Helper()
	must(t, os.WriteFile(file, []byte(text), 0o600))
}

// pause lies between two tries of a thing that may need some.
func pause() { time.Sleep(20 * time.Millisecond) }
