//go:build !capnofx

package main

import (
	"context"
	"errors"
	"net/http"
	"net/http/httptest"
	"os"
	"os/exec"
	"path/filepath"
	"strings"
	"sync/atomic"
	"testing"
	"time"

	"go.uber.org/fx"
	"gorm.io/gorm"

	"github.com/capbus/gocap/cap"
	"github.com/capbus/gocap/examples/layered/bank"
	"github.com/capbus/gocap/internal/testkit/examplelog"
	"github.com/capbus/gocap/internal/testkit/testenv"
	"github.com/capbus/gocap/internal/testkit/testwait"
)

const childVariable = "LAYERED_CHILD_DB"

// TestMain runs the service in a child process, which kills itself after the writes of its fifth transfer.
func TestMain(m *testing.M) {
	file := os.Getenv(childVariable)
	if file == "" {
		os.Exit(m.Run())
	}
	var made atomic.Int64
	fx.New(unreliable(file, func() {
		if self, err := os.FindProcess(os.Getpid()); err == nil && made.Add(1) == 5 {
			_ = self.Kill()
		}
	}), fx.Invoke(func(*cap.Bus) {})).Run()
}

// unreliable is the service with a use case whose first attempt fails after all its writes.
func unreliable(file string, beforeCommit func()) fx.Option {
	return fx.Options(service(file), fx.NopLogger, fx.StartTimeout(testwait.Timeout), fx.Decorate(
		func(o cap.Options) cap.Options {
			o.FallbackWindow = 3 * time.Second
			o.FailedRetryInterval = 100 * time.Millisecond
			return o
		},
		func(next bank.Announce) bank.Announce {
			return func(ctx context.Context, t bank.Transfer) error {
				err := next(ctx, t)
				if info, ok := cap.InfoFromContext(ctx); ok && info.Attempt == 1 {
					return errors.New("the first attempt fails")
				}
				beforeCommit()
				return err
			}
		},
	))
}

func TestBalancesAreExactAfterFailuresAndKills(t *testing.T) {
	t.Parallel()
	testenv.Slow(t)
	examplelog.Check(t, examplelog.Capture(), "the first attempt fails")
	file := filepath.Join(t.TempDir(), "bank.db")
	var handler http.Handler
	var db *gorm.DB
	var bus *cap.Bus
	app := fx.New(unreliable(file, func() {}), fx.Populate(&handler, &db, &bus))
	if err := app.Err(); err != nil {
		t.Fatal(err)
	}
	if err := bus.Options().Storage.(interface{ Migrate(context.Context) error }).Migrate(t.Context()); err != nil {
		t.Fatal(err)
	}
	call := func(method, path, body string, want int) string {
		w := httptest.NewRecorder()
		handler.ServeHTTP(w, httptest.NewRequestWithContext(t.Context(), method, path, strings.NewReader(body)))
		if w.Code != want {
			t.Fatalf("%s %s: %d %s", method, path, w.Code, w.Body)
		}
		return strings.TrimSpace(w.Body.String())
	}
	const transfer = `{"Payer":"checking","Payee":"savings","Cents":100}`
	for range 20 {
		call("POST", "/requests", transfer, http.StatusOK)
	}
	for range 2 {
		child := exec.CommandContext(t.Context(), os.Args[0]) //nolint:gosec // this test binary
		child.Env = append(os.Environ(), childVariable+"="+file)
		if err := testwait.Call(t, "the kill", child.Run); err == nil || child.ProcessState.Exited() {
			t.Fatalf("the child was not killed: %v", err)
		}
	}

	if err := app.Start(t.Context()); err != nil {
		t.Fatal(err)
	}
	defer func() { _ = app.Stop(t.Context()) }()
	call("POST", "/transfers", transfer, http.StatusOK)
	call("POST", "/transfers", `{"Payer":"checking","Payee":"unknown","Cents":7}`, http.StatusUnprocessableEntity)
	count := func(table, where string) (n int64) {
		if err := db.Table(table).Where(where).Count(&n).Error; err != nil {
			t.Fatal(err)
		}
		return n
	}
	testwait.Eventually(t, "all requests are handled", func() bool {
		return count("cap_received", "name = 'transfer.requested' AND expires_at IS NOT NULL") == 20
	})
	if got := call("GET", "/accounts", "", http.StatusOK); got != `[{"ID":"checking","Cents":7900},{"ID":"savings","Cents":2100}]` {
		t.Errorf("balances: %s", got)
	}
	if got := count("transfers", "cents > 0"); got != 21 {
		t.Errorf("%d transfers in the journal, want 21", got)
	}
	if got := count("cap_published", "name = 'transfer.made'"); got != 21 {
		t.Errorf("%d events, want 21", got)
	}
}
