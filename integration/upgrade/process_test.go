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
	"github.com/capbus/gocap/integration/upgrade/service/format2"
	"github.com/capbus/gocap/internal/leaktest"
	"github.com/capbus/gocap/internal/testenv"
	"github.com/capbus/gocap/internal/testwait"
	"github.com/capbus/gocap/subscribe"
)

// release is a commit whose data and instances must keep working.
type release struct {
	version, commit string
	format          int
}

func releases() []release {
	return []release{
		{"0.1.0", "2e6b0a2ddeffb895ca1cc7984a8e4c9a40e3502c", 1},
		{"0.2.0", "caaea31e41d211965f8c332c1fe229b420b7347e", 2},
	}
}

// TestMain makes the test binary the service of the working tree.
func TestMain(m *testing.M) {
	if os.Getenv(service.ConfigVariable) == "" {
		leaktest.Main(m)
	} else if err := service.Run(context.Background(), format2.Extension{}, subscribe.HoldOnFailure()); err != nil {
		log.Fatal(err)
	}
}

// mainSource returns the program's main package, with as much of the service as the
// release can compile.
func (r release) mainSource() []byte {
	const service = "github.com/capbus/gocap/integration/upgrade/service"
	imports, extension := "", "nil"
	if r.format >= 2 {
		imports, extension = `import "`+service+`/format2"`, "format2.Extension{}"
	}
	return fmt.Appendf(nil, `package main

import ("context"; "log"; %q)
%s

func main() {
	if err := service.Run(context.Background(), %s); err != nil {
		log.Fatal(err)
	}
}
`, service, imports, extension)
}

// build compiles the service against the release and returns the program.
func (r release) build(t *testing.T) string {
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
	if err := run("../..", "git", "archive", "-o", filepath.Join(dir, "source.tar"), r.commit); err != nil {
		t.Log(err)
		testenv.Missing(t, fmt.Sprintf("the upgrade tests need commit %.7s: use a git clone, and run `git fetch --unshallow` if it is shallow", r.commit))
	}
	must(t, run(dir, "tar", "-xf", "source.tar"))
	upgrade := filepath.Join(dir, "integration", "upgrade")
	must(t, os.RemoveAll(upgrade))
	must(t, os.CopyFS(filepath.Join(upgrade, "service"), os.DirFS("service")))
	must(t, os.WriteFile(filepath.Join(upgrade, "main.go"), r.mainSource(), 0o600))
	must(t, run(dir, "go", "build", "-buildvcs=false", "-ldflags=-s -w", "-o", "released.exe", "./integration/upgrade"))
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

// start is launch, and starts the bus.
func start(t *testing.T, program, name string, cfg service.Config) *instance {
	t.Helper()
	in := launch(t, program, name, cfg)
	in.do("start")
	return in
}

func (in *instance) do(op string, events ...service.Event) service.Reply {
	in.t.Helper()
	defer time.AfterFunc(testwait.Timeout, func() { _ = in.cmd.Process.Kill() }).Stop()
	must(in.t, json.NewEncoder(in.stdin).Encode(service.Command{Op: op, Events: events}))
	var reply service.Reply
	if err := in.replies.Decode(&reply); err != nil {
		in.t.Fatalf("%s: no reply to %s: %v", in.name, op, err)
	}
	if reply.Error != "" {
		in.t.Fatalf("%s: %s: %s", in.name, op, reply.Error)
	}
	return reply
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
