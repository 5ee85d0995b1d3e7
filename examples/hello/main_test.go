package main

import (
	"bufio"
	"io"
	"os"
	"os/exec"
	"path/filepath"
	"regexp"
	"strings"
	"testing"

	"github.com/capbus/gocap/cap"
	"github.com/capbus/gocap/cap/captest"
	"github.com/capbus/gocap/internal/testkit/examplelog"
	"github.com/capbus/gocap/internal/testkit/testenv"
	"github.com/capbus/gocap/storage/sqlite"
	"github.com/capbus/gocap/subscribe"
)

// TestREADMEShowsThisProgram: what a newcomer copies is what is compiled here.
func TestREADMEShowsThisProgram(t *testing.T) {
	t.Parallel()
	program, err := os.ReadFile("main.go")
	if err != nil {
		t.Fatal(err)
	}
	readme, err := os.ReadFile("../../README.md")
	if err != nil {
		t.Fatal(err)
	}
	_, code, _ := strings.Cut(string(program), "\npackage main")
	if !strings.Contains(string(readme), "```go\npackage main"+code+"```") {
		t.Error("README.md does not show examples/hello/main.go")
	}
	chinese, err := os.ReadFile("../../README.zh-CN.md")
	comments := regexp.MustCompile(`//.*`)
	if err != nil || !strings.Contains(comments.ReplaceAllString(string(chinese), ""), comments.ReplaceAllString(code, "")) {
		t.Errorf("README.zh-CN.md does not show examples/hello/main.go (%v)", err)
	}
}

func TestItHandlesItsMessage(t *testing.T) {
	t.Parallel()
	testenv.Slow(t)
	bin := filepath.Join(t.TempDir(), "hello")
	//nolint:gosec // a folder of the test
	if out, err := exec.CommandContext(t.Context(), "go", "build", "-o", bin, ".").CombinedOutput(); err != nil {
		t.Fatalf("%v\n%s", err, out)
	}
	cmd := exec.CommandContext(t.Context(), bin) //nolint:gosec // built above
	cmd.Dir = t.TempDir()
	stderr, err := cmd.StderrPipe()
	if err != nil {
		t.Fatal(err)
	}
	if err := cmd.Start(); err != nil {
		t.Fatal(err)
	}
	var logged strings.Builder
	examplelog.Check(t, &logged)
	handled, running := false, false
	for lines := bufio.NewScanner(io.TeeReader(stderr, &logged)); lines.Scan(); {
		done := handled && running
		handled = handled || strings.Contains(lines.Text(), "handled: lamp")
		running = running || strings.Contains(lines.Text(), "[Fx] RUNNING")
		if !done && handled && running {
			if err := cmd.Process.Signal(os.Interrupt); err != nil {
				t.Error(err)
			}
		}
	}
	// fx installs its signal handler just after it logs RUNNING.
	if err := cmd.Wait(); !handled || err != nil && err.Error() != "signal: interrupt" {
		t.Errorf("handled %v, ended with %v", handled, err)
	}
}

func TestListingIsWrittenOnce(t *testing.T) {
	t.Parallel()
	captest.Disturb(t, func(t *testing.T) {
		t.Helper()
		store, err := sqlite.Open(":memory:", sqlite.Config{})
		if err != nil {
			t.Fatal(err)
		}
		t.Cleanup(func() { _ = store.Close() })
		db := store.ContextDB()
		if err := db.AutoMigrate(&Listing{}); err != nil {
			t.Fatal(err)
		}
		bus := captest.NewWith(t, func(o *cap.Options) { o.Storage = store }, subscribe.To("product.added", NewCatalog(db).AddListing))
		if err := bus.Publish(t.Context(), cap.NoTx, "product.added", Product{Name: "lamp"}); err != nil {
			t.Fatal(err)
		}
		captest.RequireHandled(t, bus)
		var listings []Listing
		if err := db.Find(&listings).Error; err != nil || len(listings) != 1 {
			t.Errorf("got the listings %v (%v), want one", listings, err)
		}
	})
}
