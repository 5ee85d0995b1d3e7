package testenv

import (
	"bytes"
	"context"
	"errors"
	"fmt"
	"net"
	"os"
	"os/exec"
	"strings"
)

// CommandVariable names the binary of internal/testkit/cmd/services, which sets it for the
// tests that it runs.
const CommandVariable = "GOCAP_SERVICES_COMMAND"

// Probe returns nil if the server at the address accepts the account and grants the
// privileges that tests need.
func (k Kind) Probe(ctx context.Context, address string) error {
	_, err := services(ctx, address, "-probe", k.Name)
	return err
}

// services runs internal/testkit/cmd/services on the server at an address, and returns its output.
func services(ctx context.Context, address string, args ...string) ([]byte, error) {
	cmd, err := servicesCommand(ctx, args)
	if err != nil {
		return nil, err
	}
	cmd.Stdin = strings.NewReader(address) // arguments would show the password to other users
	return outputOf(cmd)
}

// servicesCommand uses the binary that runs the tests, or else the source.
func servicesCommand(ctx context.Context, args []string) (*exec.Cmd, error) {
	if program := os.Getenv(CommandVariable); program != "" {
		return exec.CommandContext(ctx, program, args...), nil //nolint:gosec // our own command
	}
	const importPath = "github.com/capbus/gocap/internal/testkit/cmd/services"
	dir, err := outputOf(exec.CommandContext(ctx, "go", "list", "-find", "-f={{.Dir}}", importPath))
	if err != nil {
		return nil, fmt.Errorf("finding %s: %w", importPath, err)
	}
	// It runs in its own module, because the module of the test need not require every driver.
	cmd := exec.CommandContext(ctx, "go", append([]string{"run", importPath}, args...)...) //nolint:gosec // our own command
	cmd.Dir = string(bytes.TrimSpace(dir))
	return cmd, nil
}

// outputOf runs a command and returns its standard output. An error includes all that it has printed.
func outputOf(cmd *exec.Cmd) ([]byte, error) {
	var stderr bytes.Buffer
	cmd.Stderr = &stderr
	out, err := cmd.Output()
	if err != nil {
		return nil, fmt.Errorf("%s (%w)", bytes.TrimSpace(append(out, stderr.Bytes()...)), err)
	}
	return out, nil
}

// ready is Probe after a cheaper check that the port is open.
func (s *Server) ready(ctx context.Context) error {
	if !s.listens(ctx) {
		return errors.New("its port is closed")
	}
	if s.kind.ready != nil {
		return s.kind.ready(ctx, s.Addr)
	}
	return s.kind.Probe(ctx, s.kind.dsn(s.Addr))
}

func (s *Server) listens(ctx context.Context) bool {
	conn, err := new(net.Dialer).DialContext(ctx, "tcp", s.Addr)
	return err == nil && conn.Close() == nil
}
