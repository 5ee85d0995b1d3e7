package testenv

import (
	"errors"
	"math/rand/v2"
	"net"
	"runtime"
	"strconv"
	"syscall"
	"testing"
)

// FreePort returns a port of 127.0.0.1 on which nothing listens.
func FreePort(tb testing.TB) int {
	tb.Helper()
	port, err := freePort()
	if err != nil {
		tb.Fatal(err)
	}
	return port
}

// freePort takes none of the ports that systems give to outgoing connections
// (32768 and up on Linux): a client that knocks at a server which restarts could
// get the server's own port. And none that another test process has taken, whose
// server may not listen yet, or not at the moment.
func freePort() (int, error) {
	for range 100 {
		port := 20000 + rand.IntN(12000) //nolint:gosec // a secret is not wanted
		if claim(port) && canListen(port) {
			return port, nil
		}
	}
	return 0, errors.New("testenv: found no free port between 20000 and 32000")
}

// canListen keeps processes from being forked meanwhile. A child would hold a copy of the
// listener until its exec, so that the caller could not bind the port.
func canListen(port int) bool {
	if runtime.GOOS == "linux" { // elsewhere, net.Listen may take this lock itself
		syscall.ForkLock.RLock()
		defer syscall.ForkLock.RUnlock()
	}
	l, err := net.Listen("tcp", loopback(port))
	return err == nil && l.Close() == nil
}

func loopback(port int) string { return net.JoinHostPort("127.0.0.1", strconv.Itoa(port)) }
