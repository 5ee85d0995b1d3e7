//go:build unix

package testenv

import (
	"context"
	"net"
	"os/exec"
	"sync"
	"testing"
)

// TestPortsAreTakenOnce: a server that is down for a moment keeps its port.
func TestPortsAreTakenOnce(t *testing.T) {
	t.Parallel()
	port := FreePort(t)
	if claim(port) {
		t.Errorf("port %d is taken twice", port)
	}
}

func TestFreePortCanBeBoundWhileProcessesStart(t *testing.T) {
	t.Parallel()
	ctx, cancel := context.WithCancel(t.Context())
	var starting sync.WaitGroup
	defer starting.Wait()
	defer cancel()
	for range 4 {
		starting.Go(func() {
			for ctx.Err() == nil {
				_ = exec.CommandContext(ctx, "true").Run() // only the fork matters
			}
		})
	}
	for range 50 {
		l, err := net.Listen("tcp", loopback(FreePort(t)))
		if err != nil {
			t.Fatal(err)
		}
		if err := l.Close(); err != nil {
			t.Fatal(err)
		}
	}
}
