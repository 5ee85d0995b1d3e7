package rabbitmq

import (
	"context"
	"errors"
	"net"
	"strings"
	"testing"
	"time"

	"github.com/capbus/gocap/transport"
)

// TestExpiredCallerGetsErrorOfPreviousDial: a broker takes seconds to refuse a password,
// longer than a probe of health waits.
func TestExpiredCallerGetsErrorOfPreviousDial(t *testing.T) {
	t.Parallel()
	listener, err := (&net.ListenConfig{}).Listen(t.Context(), "tcp", "127.0.0.1:0")
	if err != nil {
		t.Fatal(err)
	}
	again := make(chan struct{})
	served := make(chan struct{})
	go func() {
		defer close(served)
		first, err := listener.Accept()
		if err != nil {
			return
		}
		_ = first.Close() // no broker
		second, err := listener.Accept()
		if err != nil {
			return
		}
		close(again)
		_, _ = second.Read(make([]byte, 64)) // the greeting
		_, _ = second.Read(make([]byte, 1))  // until the other end gives up
		_ = second.Close()
	}()
	l := newLink(Config{URL: "amqp://guest:guest@" + listener.Addr().String() + "/", DialTimeout: time.Minute}.withDefaults(), "test")
	if _, err := l.get(t.Context()); !errors.Is(err, transport.ErrUnavailable) || !strings.Contains(err.Error(), "connect to ") {
		t.Errorf("the first try: %v", err)
	}
	ctx, cancel := context.WithCancel(t.Context())
	go func() { <-again; cancel() }()
	_, err = l.get(ctx)
	if !errors.Is(err, context.Canceled) || !strings.Contains(err.Error(), "the last try: ") || !strings.Contains(err.Error(), "connect to ") {
		t.Errorf("the second try, for which there is no time: %v", err)
	}
	l.close()
	_ = listener.Close()
	<-served
}
