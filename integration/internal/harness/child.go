package harness

import (
	"bufio"
	"errors"
	"fmt"
	"io"
	"os"
	"os/exec"
	"slices"
	"testing"
	"time"

	mysqldriver "github.com/go-sql-driver/mysql"

	"github.com/capbus/gocap/internal/testkit/leaktest"
	"github.com/capbus/gocap/internal/testkit/testwait"
)

// childEnv names the function that a child process runs.
const childEnv = "GOCAP_TEST_CHILD"

// Main runs the tests and cleanups, and checks for leaked goroutines. In a process started by
// StartChild, it runs the named function of children instead.
func Main(m *testing.M, children map[string]func(), cleanups ...func()) {
	_ = mysqldriver.SetLogger(&mysqldriver.NopLogger{}) // connections are cut on purpose
	if name := os.Getenv(childEnv); name != "" {
		children[name]()
		return
	}
	leaktest.Main(m, cleanups...)
}

// Child is a copy of the test binary that runs one of the functions given to Main.
type Child struct {
	tb     testing.TB
	cmd    *exec.Cmd
	stdin  io.Closer
	stdout *bufio.Scanner
}

// StartChild starts a child with additional environment variables. It is killed when
// the test ends.
func StartChild(tb testing.TB, name string, env ...string) *Child {
	tb.Helper()
	cmd := exec.CommandContext(tb.Context(), os.Args[0]) //nolint:gosec // this test binary
	cmd.Env = slices.Concat(os.Environ(), env, []string{childEnv + "=" + name})
	cmd.Stderr = os.Stderr
	in, err := cmd.StdinPipe()
	Must(tb, err)
	out, err := cmd.StdoutPipe()
	Must(tb, err)
	Must(tb, cmd.Start())
	tb.Cleanup(func() { _ = cmd.Wait() })
	return &Child{tb, cmd, in, bufio.NewScanner(out)}
}

// Line returns the child's next line of output, or "" once it has exited.
func (c *Child) Line() string {
	defer time.AfterFunc(4*testwait.Timeout, func() { _ = c.cmd.Process.Kill() }).Stop()
	c.stdout.Scan()
	return c.stdout.Text()
}

// Expect stops the test unless the child's next line of output is want.
func (c *Child) Expect(want string) {
	c.tb.Helper()
	if got := c.Line(); got != want {
		c.tb.Fatalf("the child printed %q, want %q", got, want)
	}
}

// Signal sends the child a signal.
func (c *Child) Signal(sig os.Signal) {
	c.tb.Helper()
	Must(c.tb, c.cmd.Process.Signal(sig))
}

// Kill ends the child with SIGKILL, and fails the test if it had already exited.
func (c *Child) Kill() {
	c.tb.Helper()
	c.Signal(os.Kill)
	if err := c.cmd.Wait(); err == nil || c.cmd.ProcessState.Exited() {
		c.tb.Errorf("the child exited by itself: %v", c.cmd.ProcessState)
	}
}

// Wait closes the child's standard input and waits for it to exit.
func (c *Child) Wait() error { return errors.Join(c.stdin.Close(), c.cmd.Wait()) }

// RunChildren runs n children at once, numbered in GOCAP_TEST_ROUND. All must succeed.
func RunChildren(tb testing.TB, n int, name string, env ...string) {
	tb.Helper()
	var all []*Child
	for i := range n {
		all = append(all, StartChild(tb, name, append(env, fmt.Sprint("GOCAP_TEST_ROUND=", i))...))
	}
	for _, child := range all {
		Must(tb, child.Wait())
	}
}

// Println prints a line for the parent process to read.
func Println(words ...any) {
	if _, err := fmt.Fprintln(os.Stdout, words...); err != nil {
		os.Exit(4)
	}
}

// Check is Must for a child process.
func Check(err error) {
	if err != nil {
		fmt.Fprintln(os.Stderr, "child:", err)
		os.Exit(3)
	}
}
