package cli

import (
	"encoding/json"
	"errors"
	"fmt"
	"io"
	"net/http"
	"path/filepath"
	"strings"
	"testing"

	"github.com/capbus/gocap/integration/internal/harness"
	"github.com/capbus/gocap/internal/cli"
	"github.com/capbus/gocap/internal/testkit/testenv"
)

type login struct{ URL, User, Password string }

// dashboard serves the dashboard until the test ends, and returns what it printed.
func (s shell) dashboard(flags ...string) (l login) {
	s.t.Helper()
	printed, stdout := io.Pipe()
	exit := make(chan int, 1)
	go func() {
		exit <- cli.Run(s.t.Context(), append([]string{"dashboard", "--json", "--listen=127.0.0.1:0"}, flags...), s.env(stdout, s.t.Output()))
		_ = stdout.Close()
	}()
	s.t.Cleanup(func() {
		if code := <-exit; code != 0 {
			s.t.Errorf("the dashboard exits with %d", code)
		}
	})
	harness.Must(s.t, json.NewDecoder(printed).Decode(&l))
	return l
}

func (l login) request(t *testing.T, method, path string, status int) string {
	t.Helper()
	req, err := http.NewRequestWithContext(t.Context(), method, l.URL+path, nil)
	harness.Must(t, err)
	req.SetBasicAuth(l.User, l.Password)
	resp, err := http.DefaultClient.Do(req)
	harness.Must(t, err)
	body, err := io.ReadAll(resp.Body)
	harness.Must(t, errors.Join(err, resp.Body.Close()))
	if resp.StatusCode != status {
		t.Errorf("%s /%s returns %d, want %d", method, path, resp.StatusCode, status)
	}
	return string(body)
}

func TestDashboard(t *testing.T) {
	t.Parallel()
	harness.EachDatabase(t, func(t *testing.T, kind string) { //nolint:thelper // the test itself
		s := startService(t, kind, newQueue(), harness.Subscribe("order", rejectBad))
		message, pause := "message?box=published&id="+s.publish("order", "confidential"), "apply?action=pause&group=g"
		s.run(0, "dashboard --help").has(`(default "127.0.0.1:`)

		operator := s.dashboard()
		login{URL: operator.URL, User: operator.User}.request(t, http.MethodGet, "", http.StatusUnauthorized)
		if !strings.Contains(operator.request(t, http.MethodGet, message, http.StatusOK), "confidential") {
			t.Error("the message page lacks the body")
		}
		operator.request(t, http.MethodPost, pause, http.StatusOK)
		s.run(0, "audit").has("alice (dashboard) pause 1")

		s.password = "chosen by the operator"
		viewer := s.dashboard("--read-only", "--hide-bodies")
		if viewer.Password != "" {
			t.Error("a password from the environment was printed")
		}
		viewer.Password = s.password
		viewer.request(t, http.MethodPost, pause, http.StatusForbidden)
		if strings.Contains(viewer.request(t, http.MethodGet, message, http.StatusOK), "confidential") {
			t.Error("--hide-bodies shows the body")
		}
	})
}

func TestDashboardUsesADatabaseOnceItIsBack(t *testing.T) {
	t.Parallel()
	testenv.Full(t)
	up, late := startService(t, "sqlite", newQueue()), shell{t: t, dsn: filepath.Join(t.TempDir(), "late.db")}
	s := shell{t: t, dsn: fmt.Sprintf("up=%s\nlate=%s\ndown=mysql://u@127.0.0.1:%d/db", up.dsn, late.dsn, testenv.FreePort(t))}
	s.run(cli.ExitUsage, "dashboard --trace-url https://jaeger.example/").has("{trace_id}")
	l := s.dashboard("--trace-url", "https://jaeger.example/trace/{trace_id}")
	l.request(t, http.MethodGet, "", http.StatusOK)
	l.request(t, http.MethodGet, "nosuch", http.StatusNotFound)
	late.run(0, "migrate up")
	late.run(0, "pause --force returned")
	if !strings.Contains(l.request(t, http.MethodGet, "?service=late", http.StatusOK), "returned") {
		t.Error("the overview lacks the group of the database that is back")
	}
}
