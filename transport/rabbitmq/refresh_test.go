package rabbitmq_test

import (
	"bufio"
	"context"
	"encoding/binary"
	"errors"
	"io"
	"net"
	"strings"
	"sync/atomic"
	"testing"
	"time"

	wmamqp "github.com/ThreeDotsLabs/watermill-amqp/v3/pkg/amqp"
	amqp091 "github.com/rabbitmq/amqp091-go"

	"github.com/capbus/gocap/internal/testkit/testenv"
	"github.com/capbus/gocap/internal/testkit/testwait"
	"github.com/capbus/gocap/transport"
	"github.com/capbus/gocap/transport/rabbitmq"
)

// Methods of AMQP: class and number.
const (
	basicCancel = 60<<16 | 30
	bindOK      = 50<<16 | 21
)

// lossyConn is a connection that drops some of the broker's frames.
type lossyConn struct {
	net.Conn

	lost func(method uint32) bool
	from *bufio.Reader
	out  []byte
}

// dropping returns the settings of such connections.
func dropping(lost func(method uint32) bool) wmamqp.Config {
	dial := func(network, addr string) (net.Conn, error) {
		nc, err := net.Dial(network, addr)
		return &lossyConn{Conn: nc, lost: lost, from: bufio.NewReader(nc)}, err
	}
	return wmamqp.Config{Connection: wmamqp.ConnectionConfig{AmqpConfig: &amqp091.Config{Dial: dial}}}
}

func (d *lossyConn) Read(p []byte) (int, error) {
	const head, method = 7, 1
	for len(d.out) == 0 {
		frame := make([]byte, head)
		if _, err := io.ReadFull(d.from, frame); err != nil {
			return 0, err
		}
		frame = append(frame, make([]byte, binary.BigEndian.Uint32(frame[3:])+1)...)
		if _, err := io.ReadFull(d.from, frame[head:]); err != nil {
			return 0, err
		}
		if frame[0] != method || !d.lost(binary.BigEndian.Uint32(frame[head:])) {
			d.out = frame
		}
	}
	n := copy(p, d.out)
	d.out = d.out[n:]
	return n, nil
}

// Redeclaring a queue takes long on a cluster that has lost a node, and must not hold up
// deliveries.
func TestTimedDeliveryDuringRedeclaration(t *testing.T) { //nolint:paralleltest // it limits real time
	testenv.Timed(t)
	var slow atomic.Bool
	asked := make(chan struct{}, 100)
	tr := open(t, rabbitmq.Config{RefreshInterval: 100 * time.Millisecond, AMQP: dropping(func(method uint32) bool {
		if method != bindOK || !slow.Load() {
			return false
		}
		asked <- struct{}{}
		return true
	})})
	c := receive(t, tr, transport.Source{Group: newName(), Topics: []string{"a"}})
	stored(t, tr.Send(t.Context(), []*transport.Message{message("a", "")}))
	c.nextAcked() // it receives
	slow.Store(true)
	testwait.Receive(t, "the queue is declared again", asked)
	stored(t, tr.Send(t.Context(), []*transport.Message{message("a", "")}))
	select {
	case d := <-c.got:
		_ = d.Ack()
	case <-time.After(12 * time.Second): // a request is given up after 15 s
		t.Error("nothing is delivered while the queue is declared again")
	}
}

// TestConsumerLostInFailoverIsRestored: after a failover a queue may have no consumer, although the one it
// had was not notified. Messages must not wait until the process is restarted.
func TestConsumerLostInFailoverIsRestored(t *testing.T) {
	t.Parallel()
	var pause atomic.Bool
	paused := make(chan struct{})
	deleted, resume := context.WithCancel(t.Context())
	defer resume()
	tr := open(t, rabbitmq.Config{RefreshInterval: 100 * time.Millisecond, AMQP: dropping(func(method uint32) bool {
		if method == bindOK && pause.CompareAndSwap(true, false) {
			close(paused)
			<-deleted.Done()
		}
		return method == basicCancel
	})})
	src := transport.Source{Group: newName(), Topics: []string{"a"}, Window: 5}
	must(t, tr.Declare(t.Context(), src))
	ctx, cancel := context.WithTimeout(t.Context(), wait)
	defer cancel()
	got, ended := make(chan string, 10), make(chan error, 1)
	receive := func() {
		ended <- tr.Receive(ctx, src, func(_ context.Context, batch []transport.Delivery) {
			for _, d := range batch {
				got <- string(d.Message().Body)
				_ = d.Ack()
			}
		})
	}
	go receive()
	stored(t, tr.Send(ctx, []*transport.Message{message("a", "before")}))
	<-got
	// The queue is deleted after a refresh has bound it. A deletion just before the binding would
	// end Receive with the binding's error, and the lost consumer would not be tested.
	r := client(t)
	pause.Store(true)
	testwait.Receive(t, "a refresh has bound the queue", paused)
	r.deleteQueue(src.Group)
	resume()
	var err error
	for lost := false; !lost; { // the receiver declares the queue again
		tr.Send(ctx, []*transport.Message{message("a", "after")})
		select {
		case err = <-ended:
			lost = true
		case <-time.After(20 * time.Millisecond):
		}
	}
	if !errors.Is(err, transport.ErrUnavailable) || !strings.Contains(err.Error(), "no longer registered") {
		t.Fatalf("receive: %v, want ErrUnavailable", err)
	}
	go receive()
	if body := <-got; body != "after" {
		t.Errorf("got %q", body)
	}
	cancel()
	must(t, <-ended)
}
