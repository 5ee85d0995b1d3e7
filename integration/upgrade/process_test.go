package upgrade

import (
	"context"
	"encoding/json"
	"fmt"
	"io"
	"log"
	"os"
	"os/exec"
	"path/filepath"
	"testing"
	"time"

	"github.com/capbus/gocap/integration/upgrade/service"
	"github.com/capbus/gocap/internal/leaktest"
	"github.com/capbus/gocap/internal/testenv"
	"github.com/capbus/gocap/operator"
)

// released is the commit whose data and instances must keep working.
const released = "2e6b0a2ddeffb895ca1cc7984a8e4c9a40e3502c"

// TestMain makes the test binary the service of the working tree.
func TestMain(m *testing.M) {
	if os.Getenv(service.ConfigVariable) == "" {
		leaktest.Main(m)
	} else if err := service.Run(context.Background()); err != nil {
		log.Fatal(err)
	}
}

const releasedMain = `package main

import (
	"context"
	"log"

	"github.com/capbus/gocap/upgrade/service"
)

func main() {
	if err := service.Run(context.Background()); err != nil {
		log.Fatal(err)
	}
}
`

// buildReleased compiles the service against the released commit and returns the program.
func buildReleased(t *testing.T) string {
	t.Helper()
	dir := t.TempDir()
	run := func(in string, args ...string) error {
		cmd := exec.CommandContext(t.Context(), args[0], args[1:]...) //nolint:gosec // the fixed commands below
		cmd.Dir, cmd.Env = in, append(os.Environ(), "GOWORK=off")
		if out, err := cmd.CombinedOutput(); err != nil {
			return fmt.Errorf("%v: %w\n%s", args, err, out)
		}
		return nil
	}
	if err := run("../..", "git", "archive", "-o", filepath.Join(dir, "source.tar"), released); err != nil {
		t.Log(err)
		testenv.Missing(t, fmt.Sprintf("the upgrade tests need commit %.7s: use a git clone, and run `git fetch --unshallow` if it is shallow", released))
	}
	must(t, run(dir, "tar", "-xf", "source.tar"))
	must(t, os.CopyFS(filepath.Join(dir, "upgrade", "service"), os.DirFS("service")))
	must(t, os.WriteFile(filepath.Join(dir, "upgrade", "main.go"), []byte(releasedMain), 0o600))
	must(t, run(dir, "go", "build", "-buildvcs=false", "-ldflags=-s -w", "-o", "released.exe", "./upgrade"))
	return filepath.Join(dir, "released.exe")
}

// instance is a process of the service.
type instance struct {
	t       *testing.T
	name    string
	cmd     *exec.Cmd
	stdin   io.WriteCloser
	replies *json.Decoder
}

// launch runs a program and applies its migrations. Its bus is not started yet.
func launch(t *testing.T, program, name string, cfg service.Config) *instance {
	t.Helper()
	cfg.Instance = name
	text, err := json.Marshal(cfg)
	must(t, err)
	cmd := exec.CommandContext(t.Context(), program)
	cmd.Env, cmd.Stderr = append(os.Environ(), service.ConfigVariable+"="+string(text)), t.Output()
	stdin, err := cmd.StdinPipe()
	must(t, err)
	stdout, err := cmd.StdoutPipe()
	must(t, err)
	must(t, cmd.Start())
	in := &instance{t, name, cmd, stdin, json.NewDecoder(stdout)}
	t.Cleanup(in.kill)
	in.do("migrate")
	return in
}

func (in *instance) do(op string, events ...service.Event) []*operator.Message {
	in.t.Helper()
	defer time.AfterFunc(wait, func() { _ = in.cmd.Process.Kill() }).Stop()
	must(in.t, json.NewEncoder(in.stdin).Encode(service.Command{Op: op, Events: events}))
	var reply service.Reply
	if err := in.replies.Decode(&reply); err != nil {
		in.t.Fatalf("%s: no reply to %s: %v", in.name, op, err)
	}
	if reply.Error != "" {
		in.t.Fatalf("%s: %s: %s", in.name, op, reply.Error)
	}
	return reply.Rows
}

func (in *instance) stop() {
	in.t.Helper()
	in.do("stop")
	must(in.t, in.stdin.Close())
	must(in.t, in.cmd.Wait())
}

func (in *instance) kill() {
	_ = in.cmd.Process.Kill() // it may have ended
	_ = in.cmd.Wait()
}
