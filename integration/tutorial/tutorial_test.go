// Package tutorial builds the programs of docs/getting-started.md and replays its console
// blocks on real servers.
package tutorial

import (
	"io"
	"net"
	"net/http"
	"net/url"
	"os"
	"os/exec"
	"path/filepath"
	"regexp"
	"strconv"
	"strings"
	"syscall"
	"testing"

	amqp091 "github.com/rabbitmq/amqp091-go"

	"github.com/capbus/gocap/cap"
	"github.com/capbus/gocap/integration/internal/harness"
	"github.com/capbus/gocap/internal/testkit/examplelog"
	"github.com/capbus/gocap/internal/testkit/testenv"
	"github.com/capbus/gocap/internal/testkit/testwait"
	"github.com/capbus/gocap/storage"
	"github.com/capbus/gocap/transport/rabbitmq"
)

const root = "../.."

var (
	sourceFile   = regexp.MustCompile("(?s)Save this as `(\\w+/\\w+.go)`:\n\n```go\n(.*?)```")
	consoleBlock = regexp.MustCompile("(?s)```console\n(.*?)```")
)

func TestMain(m *testing.M) { harness.Main(m, nil) }

func TestTutorial(t *testing.T) {
	t.Parallel()
	replay(t, "postgres", strings.NewReplacer())
}

// TestTutorialOnMySQL makes the changes of the section "On MySQL".
func TestTutorialOnMySQL(t *testing.T) {
	t.Parallel()
	testenv.Full(t)
	replay(t, "mariadb", strings.NewReplacer("storage/postgres", "storage/mysql", "postgres.Open", "mysql.Open", "postgres.Config", "mysql.Config"))
}

// replay follows the page on a kind of database, after making the changes to its text.
func replay(t *testing.T, kind string, changes *strings.Replacer) {
	t.Helper()
	s := newShell(t, kind)
	examplelog.Check(t, &s.log, "no price for sofa")
	text, err := os.ReadFile(root + "/docs/getting-started.md")
	harness.Must(t, err)
	isolation := strings.NewReplacer("localhost:8080", s.addr, "DefaultGroupName:", "Version: "+strconv.Quote(s.version)+", DefaultGroupName:")
	page := isolation.Replace(changes.Replace(string(text)))

	s.build("gocap", "./cmd/gocap")
	saveSources(t, page, s.dir)
	for _, service := range []string{"orders", "billing"} {
		s.build(service, filepath.Join(s.dir, service, "main.go"))
	}

	billing := harness.OpenStore(t, kind, s.billingDB, 2).DB()
	for _, step := range stepsOf(page) {
		logged := len(s.log.String())
		var output string
		switch {
		case strings.HasSuffix(step.command, " &"):
			s.start(strings.TrimSuffix(step.command, " &"))
		case strings.HasPrefix(step.command, "curl -X POST "):
			s.waitForConsumer()
			output = s.post(strings.TrimPrefix(step.command, "curl -X POST "))
		case strings.HasPrefix(step.command, "bin/gocap "):
			testwait.Eventually(t, "the message has failed permanently", func() bool { // an outcome is logged before it is stored
				return len(harness.Strings(t, billing, "SELECT name FROM cap_received WHERE status = ? AND due_at IS NULL", int(storage.Failed))) == 1
			})
			fallthrough
		default:
			output = s.run(step.command)
		}
		for _, line := range step.lines {
			if strings.HasPrefix(line, "…") {
				testwait.Eventually(t, "the log has "+line, func() bool { return hasLine(s.log.String()[logged:], line) })
			} else if !hasLine(output, line) {
				t.Errorf("%s: the page shows\n%s\nbut the output is\n%s", step.command, line, output)
			}
		}
	}

	harness.WaitIdle(t, billing) // a charge is logged before it is committed
	charges := harness.Strings(t, billing, "SELECT concat(order_id, ': ', cents) FROM charges")
	harness.SameElements(t, charges, []string{"1: 4900"}) // the sofa was refunded
}

// The page says that its test passes, and that it finds two mistakes.
func TestTutorialsOwnTest(t *testing.T) {
	t.Parallel()
	testenv.Full(t)
	text, err := os.ReadFile(root + "/docs/getting-started.md")
	harness.Must(t, err)
	page := string(text)
	const failure = "want one charge"
	for name, c := range map[string]struct{ page, want string }{
		"as printed": {page, "ok  \tcommand-line-arguments"},
		"plain pool": {strings.ReplaceAll(page, "ContextDB()", "DB()"), failure},
		"no key":     {strings.ReplaceAll(page, `, cap.WithKey("2")`, ""), failure},
	} {
		dir := t.TempDir()
		saveSources(t, c.page, dir)
		harness.Must(t, os.WriteFile(filepath.Join(dir, "prices.json"), []byte(`{"lamp": 4900}`), 0o600))
		//nolint:gosec // the tutorial's code
		cmd := exec.CommandContext(t.Context(), "go", "test", "-vet=off", "-ldflags=-s -w", dir+"/billing/main.go", dir+"/billing/main_test.go")
		cmd.Dir = root
		if out, err := cmd.CombinedOutput(); !strings.Contains(string(out), c.want) {
			t.Errorf("%s: the output lacks %q (%v):\n%s", name, c.want, err, out)
		}
	}
}

// saveSources writes the files that the page tells the reader to save.
func saveSources(t *testing.T, page, dir string) {
	t.Helper()
	for _, m := range sourceFile.FindAllStringSubmatch(page, -1) {
		file := filepath.Join(dir, m[1])
		harness.Must(t, os.MkdirAll(filepath.Dir(file), 0o700))  //nolint:gosec // in a temporary folder
		harness.Must(t, os.WriteFile(file, []byte(m[2]), 0o600)) //nolint:gosec // in a temporary folder
	}
}

// A step is a command of a console block, and the lines that the page shows after it.
// Those that begin with an ellipsis come from the services' logs.
type step struct {
	command string
	lines   []string
}

func stepsOf(page string) (steps []step) {
	for _, block := range consoleBlock.FindAllStringSubmatch(page, -1) {
		for _, text := range strings.Split("\n"+strings.TrimSpace(block[1]), "\n$ ")[1:] {
			lines := strings.Split(text, "\n")
			steps = append(steps, step{lines[0], lines[1:]})
		}
	}
	return steps
}

// hasLine reports whether output has the line. An ellipsis stands for any text, and the
// alignment of columns is ignored.
func hasLine(output, line string) bool {
	pattern := regexp.QuoteMeta(strings.Join(strings.Fields(line), " "))
	pattern = strings.NewReplacer("…", ".*", " ", " +").Replace(pattern)
	return regexp.MustCompile("(?m)^ *" + pattern + " *$").MatchString(output)
}

// shell stands for the reader's terminal. It has its own databases and port, and a
// Version that keeps its exchange and queue apart from those of other tests.
type shell struct {
	t         *testing.T
	dir, addr string
	env       []string
	billingDB string
	version   string
	queue     string
	broker    *amqp091.Connection
	log       harness.LogBuffer
}

// newDatabase returns the address of an empty database as a URL, which is the form that the page uses.
func newDatabase(t *testing.T, kind string) string {
	t.Helper()
	if kind == "postgres" {
		return harness.NewPostgres(t)
	}
	cfg := harness.NewMariaDB(t)
	address := url.URL{Scheme: "mysql", User: url.UserPassword(cfg.User, cfg.Passwd), Host: cfg.Addr, Path: cfg.DBName}
	return address.String()
}

func newShell(t *testing.T, kind string) *shell {
	t.Helper()
	url, version := testenv.RabbitMQ(t), "t"+cap.NewID()[24:]
	s := &shell{
		t: t, dir: t.TempDir(), addr: "127.0.0.1:" + strconv.Itoa(testenv.FreePort(t)),
		billingDB: newDatabase(t, kind), version: version, queue: "billing." + version,
	}
	s.env = []string{"ORDERS_DB=" + newDatabase(t, kind), "BILLING_DB=" + s.billingDB, "AMQP_URL=" + url}

	var err error
	s.broker, err = amqp091.Dial(url)
	harness.Must(t, err)
	t.Cleanup(func() {
		if t.Failed() {
			t.Logf("the services' log:\n%s", s.log.String())
		}
		ch, err := s.broker.Channel()
		harness.Must(t, err)
		_, err = ch.QueueDelete(s.queue, false, false, false)
		harness.Must(t, err)
		harness.Must(t, ch.ExchangeDelete(rabbitmq.DefaultExchange+"."+version, false, false))
		harness.Must(t, s.broker.Close())
	})
	return s
}

// build compiles a package or a file to bin/name. It uses this checkout's go.mod in place
// of the reader's, so it needs no downloads.
func (s *shell) build(name, source string) {
	s.t.Helper()
	cmd := exec.CommandContext(s.t.Context(), "go", "build", "-ldflags=-s -w", "-o", filepath.Join(s.dir, "bin", name), source) //nolint:gosec // the tutorial's code
	cmd.Dir = root
	if out, err := cmd.CombinedOutput(); err != nil {
		s.t.Fatalf("building %s: %v\n%s", name, err, out)
	}
}

func (s *shell) command(line string) *exec.Cmd {
	cmd := exec.CommandContext(s.t.Context(), "sh", "-c", line) //nolint:gosec // the tutorial's commands
	cmd.Dir, cmd.Env = s.dir, s.env
	return cmd
}

func (s *shell) run(line string) string {
	s.t.Helper()
	out, err := s.command(line).CombinedOutput()
	if err != nil {
		s.t.Fatalf("%s: %v\n%s", line, err, out)
	}
	return string(out)
}

// start runs a service until the test ends. It must then stop cleanly on SIGTERM.
func (s *shell) start(line string) {
	s.t.Helper()
	cmd := s.command("exec " + line)
	cmd.Stdout, cmd.Stderr = &s.log, &s.log
	cmd.Cancel = func() error { return cmd.Process.Signal(syscall.SIGTERM) }
	cmd.WaitDelay = testwait.Timeout
	harness.Must(s.t, cmd.Start())
	s.t.Cleanup(func() {
		if err := cmd.Wait(); !cmd.ProcessState.Success() {
			s.t.Errorf("%s: %v", line, err)
		}
	})
}

// waitForConsumer waits until billing has bound its queue, which it does in the background.
// An earlier message would be unroutable, and wait a minute.
func (s *shell) waitForConsumer() {
	s.t.Helper()
	testwait.Eventually(s.t, "billing consumes its queue", func() bool {
		ch, err := s.broker.Channel()
		harness.Must(s.t, err)
		defer func() { _ = ch.Close() }() // the broker closes it if the queue is missing
		q, err := ch.QueueDeclarePassive(s.queue, true, false, false, false, nil)
		return err == nil && q.Consumers > 0
	})
}

// post replaces curl, which may not be installed.
func (s *shell) post(target string) string {
	s.t.Helper()
	testwait.Eventually(s.t, "orders listens", func() bool {
		conn, err := new(net.Dialer).DialContext(s.t.Context(), "tcp", s.addr)
		return err == nil && conn.Close() == nil
	})
	req, err := http.NewRequestWithContext(s.t.Context(), http.MethodPost, "http://"+target, nil)
	harness.Must(s.t, err)
	req.Close = true
	resp, err := http.DefaultClient.Do(req)
	harness.Must(s.t, err)
	defer func() { _ = resp.Body.Close() }()
	body, err := io.ReadAll(resp.Body)
	harness.Must(s.t, err)
	return string(body)
}
