// Command services makes the servers ready that tests need, runs a command with
// their addresses in its environment, and stops what it has started:
//
//	services go test ./...
//
// It takes, for each server, the first of these that works:
//
//   - the address in the server's environment variable, and nothing else if that
//     is set;
//   - the usual address on this machine, if a server answers there and gives us
//     the rights that tests need;
//   - a server of our own of the installed programs, on a free port, with its data
//     in a temporary folder. A server that is installed but stopped, or does not
//     let us in, is left as it is;
//   - for a server that Debian lacks: what micromamba installs, then as above;
//   - a container of docker compose;
//   - on Debian as root: what apt-get installs, then as above.
//
// On Debian as root, it also installs the missing programs of testenv.Tools.
//
// The servers that it starts do not wait for the disk. "services -durable COMMAND"
// starts them with production durability instead, and installs no other programs.
// "services -main COMMAND" provides only PostgreSQL, PgBouncer and RabbitMQ.
// "services -current COMMAND" starts MySQL and current versions of PostgreSQL, RabbitMQ
// and Valkey from conda-forge, whatever addresses the environment has.
//
// If a server is neither reachable nor installed, the tests that need it are
// skipped; in CI that is an error. "services -probe KIND" checks the address on its
// standard input, and "services -mongodb JSON" runs a command there. With
// GOCAP_OWN_SERVICES=1 servers of our own go before those that answer at the usual
// addresses. With GOCAP_KEEP_SERVICES=1 it leaves running what it has started, and
// says how to use and how to stop that.
package main

import (
	"context"
	"errors"
	"fmt"
	"io"
	"os"
	"os/exec"
	"os/signal"
	"syscall"
	"time"

	"github.com/capbus/gocap/internal/testkit/testenv"
)

func main() { os.Exit(run()) }

func run() int {
	command := os.Args[1:]
	durable := len(command) > 0 && command[0] == "-durable"
	current := len(command) > 0 && command[0] == "-current"
	onlyMain := len(command) > 0 && command[0] == "-main"
	if durable || current || onlyMain {
		command = command[1:]
	}
	if len(command) == 0 {
		logf("no command is given")
		return 2
	}
	ctx, stop := signal.NotifyContext(context.Background(), os.Interrupt, syscall.SIGTERM)
	defer stop()
	asks := map[string]func(address string) error{
		"-probe":   func(address string) error { return probe(ctx, os.Args[2], address) },
		"-mongodb": func(address string) error { return printMongoReply(ctx, address, os.Args[2]) },
	}
	if ask := asks[os.Args[1]]; len(os.Args) == 3 && ask != nil {
		silenceClients()
		address, err := io.ReadAll(os.Stdin)
		if err == nil {
			err = ask(string(address))
		}
		if err != nil {
			fmt.Println(err)
			return 1
		}
		return 0
	}
	if self, err := os.Executable(); err == nil {
		_ = os.Setenv(testenv.CommandVariable, self) // without it, probes use go run
	}
	if !durable && !onlyMain {
		installTools(ctx, testenv.Tools(), installDebianTool)
	}
	m := thisMachine(durable)
	m.current = current
	m.onlyMain = onlyMain
	code, err := runWith(ctx, m, command)
	if err != nil {
		logf("%v", err)
		return 1
	}
	return code
}

func runWith(ctx context.Context, m machine, command []string) (code int, err error) {
	r := &readier{machine: m}
	defer func() { err = errors.Join(err, r.close()) }()
	if m.current {
		if err := r.startCurrent(ctx); err != nil {
			return 0, err
		}
	}
	env, err := r.ready(ctx)
	if err != nil {
		return 0, err
	}
	cmd := exec.CommandContext(ctx, command[0], command[1:]...) //nolint:gosec // what the caller asked for
	cmd.Env = append(os.Environ(), env...)
	cmd.Stdin = os.Stdin
	cmd.Stdout = os.Stdout
	cmd.Stderr = os.Stderr
	cmd.Cancel = func() error { return cmd.Process.Signal(os.Interrupt) }
	cmd.WaitDelay = 30 * time.Second
	var exit *exec.ExitError
	if err := cmd.Run(); errors.As(err, &exit) {
		return max(exit.ExitCode(), 1), nil // -1 if a signal has ended it
	} else if err != nil {
		return 0, err
	}
	return 0, nil
}

func logf(format string, args ...any) {
	fmt.Fprintf(os.Stderr, "services: "+format+"\n", args...)
}
