package testenv

import (
	"bytes"
	"context"
	"errors"
	"fmt"
	"net"
	"os"
	"os/exec"
	"path/filepath"
	"runtime"
	"strings"
)

// CommandVariable names the binary of internal/cmd/services, which sets it for the
// tests that it runs.
const CommandVariable = "GOCAP_SERVICES_COMMAND"

// Probe returns nil if the server at the address accepts the account and grants the
// privileges that tests need.
func (k Kind) Probe(ctx context.Context, address string) error {
	_, err := services(ctx, address, "-probe", k.Name)
	return err
}

// services runs internal/cmd/services on the server at an address, and returns its output.
func services(ctx context.Context, address string, args ...string) ([]byte, error) {
	cmd := exec.CommandContext(ctx, os.Getenv(CommandVariable), args...) //nolint:gosec // our own command
	if os.Getenv(CommandVariable) == "" {
		_, source, _, _ := runtime.Caller(0)
		cmd = exec.CommandContext(ctx, "go", append([]string{"run", "../cmd/services"}, args...)...) //nolint:gosec // our own command
		cmd.Dir = filepath.Dir(source)
	}
	cmd.Stdin = strings.NewReader(address) // arguments would show the password to other users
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
