package servicetest

import (
	"crypto/rand"
	"errors"
	"io"
	"net"
	"net/http"
	"os"
	"os/exec"
	"path/filepath"
	"strconv"
	"strings"
	"syscall"
	"testing"

	"github.com/capbus/gocap/internal/testkit/examplelog"
	"github.com/capbus/gocap/internal/testkit/testenv"
	"github.com/capbus/gocap/internal/testkit/testwait"
)

const childVariable = "GOCAP_RUN_EXAMPLE"

// Main runs the tests or, in a process that Run has started, the example's main function.
func Main(m *testing.M, main func()) {
	if os.Getenv(childVariable) == "" {
		m.Run()
		return
	}
	go func() { // the input ends if the test's process dies
		_, _ = io.Copy(io.Discard, os.Stdin)
		os.Exit(1)
	}()
	main()
}

// service is a process of the example.
type service struct {
	*Database

	host     string
	password string
	client   *http.Client
	cmd      *exec.Cmd
	output   examplelog.Buffer
	exited   chan struct{}
}

// start runs the example with its own config.yaml, in which it replaces only the port and the database.
func start(t *testing.T, db *Database) *service {
	t.Helper()
	port := strconv.Itoa(testenv.FreePort(t))
	s := &service{
		Database: db, host: "127.0.0.1:" + port, password: rand.Text(), exited: make(chan struct{}),
		client: &http.Client{Transport: &http.Transport{DisableKeepAlives: true}, Timeout: testwait.Timeout},
	}
	program, err := os.Executable()
	Must(t, err)
	s.cmd = exec.CommandContext(t.Context(), program) //nolint:gosec // it is the test's own binary
	s.cmd.Dir = t.TempDir()
	s.cmd.Env = append(os.Environ(), childVariable+"=1", "DASHBOARD_PASSWORD="+s.password)
	s.cmd.Stdout = &s.output
	s.cmd.Stderr = &s.output
	examplelog.Check(t, &s.output, "the example fails every first attempt on purpose", "group paused by an operator")
	_, err = s.cmd.StdinPipe()
	Must(t, err)

	text, err := os.ReadFile("config.yaml")
	Must(t, err)
	changed := strings.NewReplacer("8080", port, "bank.db", strconv.Quote(db.address)).Replace(string(text))
	Must(t, os.WriteFile(filepath.Join(s.cmd.Dir, "config.yaml"), []byte(changed), 0o600)) //nolint:gosec // the folder is the test's own

	Must(t, s.cmd.Start())
	go func() {
		_ = s.cmd.Wait() // wantCleanExit checks the status
		close(s.exited)
	}()
	t.Cleanup(func() {
		<-s.exited
		if t.Failed() {
			t.Logf("the service's output:\n%s", &s.output)
		}
	})
	s.await("the server to listen", s.listens)
	return s
}

// await waits for a condition while the process runs.
func (s *service) await(what string, condition func() bool) {
	s.t.Helper()
	testwait.Eventually(s.t, what, func() bool {
		select {
		case <-s.exited:
			s.t.Fatalf("the service has exited during the wait for %s: %s", what, s.cmd.ProcessState)
		default:
		}
		return condition()
	})
}

func (s *service) listens() bool {
	conn, err := net.Dial("tcp", s.host)
	return err == nil && conn.Close() == nil
}

// terminate sends SIGTERM, and waits until the server accepts no more connections.
func (s *service) terminate() {
	s.t.Helper()
	Must(s.t, s.cmd.Process.Signal(syscall.SIGTERM))
	testwait.Eventually(s.t, "the listener to close", func() bool { return !s.listens() })
}

func (s *service) wantCleanExit() {
	s.t.Helper()
	testwait.Receive(s.t, "the end of the process", s.exited)
	if !s.cmd.ProcessState.Success() {
		s.t.Errorf("the service has ended with %s", s.cmd.ProcessState)
	}
}

// call sends a request, compares the status and returns the body. A body makes it a POST.
func (s *service) call(status int, path, body string) string {
	s.t.Helper()
	address := "http://ops:" + s.password + "@" + s.host + path
	var response *http.Response
	var err error
	switch {
	case body == "":
		response, err = s.client.Get(address)
	case strings.HasPrefix(body, "{"):
		response, err = s.client.Post(address, "application/json", strings.NewReader(body))
	default:
		response, err = s.client.Post(address, "application/x-www-form-urlencoded", strings.NewReader(body))
	}
	if err != nil {
		s.t.Error(err)
		return ""
	}
	text, err := io.ReadAll(response.Body)
	if err = errors.Join(err, response.Body.Close()); err != nil || response.StatusCode != status {
		s.t.Errorf("%s %s: status %d, want %d; error %v; body %.300s", path, body, response.StatusCode, status, err, text)
	}
	return strings.TrimSpace(string(text))
}
