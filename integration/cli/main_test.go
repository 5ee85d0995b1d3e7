// Package cli tests the gocap command on each database, beside running buses.
package cli

import (
	"encoding/json"
	"io"
	"strings"
	"testing"
	"time"
	"unicode"
	"unicode/utf8"

	"gorm.io/gorm"

	"github.com/capbus/gocap/cap"
	"github.com/capbus/gocap/integration/internal/harness"
	"github.com/capbus/gocap/internal/cli"
	"github.com/capbus/gocap/internal/testkit/testenv"
	"github.com/capbus/gocap/internal/testkit/testwait"
	"github.com/capbus/gocap/storage/gormstore"
	"github.com/capbus/gocap/subscribe"
	"github.com/capbus/gocap/transport/memqueue"
)

func TestMain(m *testing.M) { harness.Main(m, nil) }

// shell runs commands with GOCAP_DB set.
type shell struct {
	t        *testing.T
	dsn      string
	password string    // of the dashboard
	terminal io.Reader // nil in a script
}

func (s shell) env(stdout, stderr io.Writer) cli.Env {
	vars := map[string]string{"GOCAP_DB": s.dsn, "GOCAP_ACTOR": "alice", "GOCAP_DASHBOARD_PASSWORD": s.password}
	return cli.Env{Stdin: s.terminal, Interactive: s.terminal != nil, Stdout: stdout, Stderr: stderr, Getenv: func(name string) string { return vars[name] }}
}

func (s shell) typing(answer string) shell {
	s.terminal = strings.NewReader(answer)
	return s
}

type output struct {
	t              *testing.T
	code           int
	stdout, stderr string
}

// try runs the words of line followed by args. No output may have control characters.
func (s shell) try(line string, args ...string) output {
	s.t.Helper()
	var stdout, stderr strings.Builder
	code := cli.Run(s.t.Context(), append(strings.Fields(line), args...), s.env(&stdout, &stderr))
	control := func(r rune) bool { return r != '\n' && unicode.In(r, unicode.Cc, unicode.Bidi_Control) }
	if all := stdout.String() + stderr.String(); !utf8.ValidString(all) || strings.ContainsFunc(all, control) {
		s.t.Errorf("gocap %s printed control characters: %q", line, all)
	}
	return output{s.t, code, stdout.String(), stderr.String()}
}

func (s shell) run(code int, line string, args ...string) output {
	s.t.Helper()
	o := s.try(line, args...)
	if o.code != code {
		s.t.Fatalf("gocap %s %q exits with %d, want %d\n%s%s", line, args, o.code, code, o.stdout, o.stderr)
	}
	return o
}

// waitFor repeats a command until its output has the text.
func (s shell) waitFor(line, text string) {
	s.t.Helper()
	testwait.Eventually(s.t, line+" prints "+text, func() bool {
		if s.try(line).contains(text) {
			return true
		}
		time.Sleep(100 * time.Millisecond) // each run opens the database, which is too costly for a tight loop
		return false
	})
}

// contains ignores the alignment of columns.
func (o output) contains(text string) bool {
	return strings.Contains(strings.Join(strings.Fields(o.stdout+o.stderr), " "), text)
}

func (o output) has(texts ...string) {
	o.t.Helper()
	for _, text := range texts {
		if !o.contains(text) {
			o.t.Errorf("the output lacks %q:\n%s%s", text, o.stdout, o.stderr)
		}
	}
}

func decode[T any](o output) (v T) {
	o.t.Helper()
	harness.Must(o.t, json.Unmarshal([]byte(o.stdout), &v))
	return v
}

// service is a running bus and a shell for its database.
type service struct {
	shell

	store harness.Store
	bus   *cap.Bus
}

func newQueue() *memqueue.Queue { return memqueue.New(memqueue.Config{}) }

func startService(t *testing.T, kind string, queue *memqueue.Queue, subs ...subscribe.Subscription) service {
	t.Helper()
	testenv.Slow(t)
	s := service{t: t, dsn: harness.NewDSN(t, kind)}
	s.store = harness.OpenAnyStore(t, kind, s.dsn, 4)
	s.bus = harness.StartBus(t, s.store, queue, harness.WithSubscriptions(subs...))
	s.waitFor("instances", "pid")
	return s
}

func (s service) publish(topic string, body any, opts ...cap.PublishOption) (id string) {
	s.t.Helper()
	id = cap.NewID()
	harness.Must(s.t, s.bus.Publish(s.t.Context(), cap.NoTx, topic, body, append(opts, cap.WithID(id))...))
	return id
}

func (s service) waitIdle() {
	s.t.Helper()
	harness.WaitStoreIdle(s.t, s.store)
}

// waitExactly waits until the service is idle, and has handled just what is wanted.
func (s service) waitExactly(handled *harness.Journal, want ...string) {
	s.t.Helper()
	handled.Wait(s.t, len(want))
	s.waitIdle()
	handled.Exactly(s.t, want)
}

// sql is for tests that run only on SQL databases.
func (s service) sql() *gorm.DB { return s.store.(*gormstore.Store).DB() }
