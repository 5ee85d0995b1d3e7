package harness

import (
	"bufio"
	"bytes"
	"context"
	"encoding/binary"
	"io"
	"net"
	"sync"
	"testing"

	"github.com/capbus/gocap/internal/testkit/testenv"
)

// PulsarProxy returns one address for both a node's binary protocol and its HTTP API, which it
// reaches with dial. The Pulsar client takes no dialer, and connects to the address that a lookup
// returns, so the proxy marks those answers as Pulsar's own proxy does.
func PulsarProxy(tb testing.TB, node testenv.Pulsar, dial func(ctx context.Context, network, addr string) (net.Conn, error)) string {
	tb.Helper()
	l, err := new(net.ListenConfig).Listen(tb.Context(), "tcp", "127.0.0.1:0")
	Must(tb, err)
	ctx, cancel := context.WithCancel(context.WithoutCancel(tb.Context())) // cleanups still use it
	var all sync.WaitGroup
	relay := func(client net.Conn) {
		ctx, end := context.WithCancel(ctx)
		defer end()
		context.AfterFunc(ctx, func() { _ = client.Close() })
		requests := bufio.NewReader(client)
		first, err := requests.Peek(1)
		if err != nil {
			return
		}
		addr, answer := node.AdminAddr, func(w io.Writer, r io.Reader) { _, _ = io.Copy(w, r) }
		if first[0] == 0 { // the length of a frame, and no HTTP method
			addr = node.Addr
			answer = markLookups
		}
		server, err := dial(ctx, "tcp", addr)
		if err != nil {
			return
		}
		context.AfterFunc(ctx, func() { _ = server.Close() })
		all.Go(func() {
			defer end()
			_, _ = io.Copy(server, requests)
		})
		answer(client, server)
	}
	all.Go(func() {
		for client, err := l.Accept(); err == nil; client, err = l.Accept() {
			all.Go(func() { relay(client) })
		}
	})
	tb.Cleanup(func() {
		Must(tb, l.Close())
		cancel()
		all.Wait()
	})
	return l.Addr().String()
}

// markLookups copies frames, and sets proxy_through_service_url in the answers to lookups. In
// Protocol Buffers, a repeated message field is merged with the first.
func markLookups(client io.Writer, server io.Reader) {
	lookupResponse, throughProxy := []byte{0x08, 24}, []byte{0xc2, 0x01, 0x02, 0x40, 0x01}
	frames := bufio.NewReader(server)
	for {
		head, err := frames.Peek(10) // the sizes of the frame and of its command, and the command's type
		if err != nil {
			return
		}
		size := binary.BigEndian.Uint32(head)
		frame := make([]byte, 4+size)
		if _, err := io.ReadFull(frames, frame); err != nil {
			return
		}
		if bytes.HasPrefix(frame[8:], lookupResponse) {
			frame = append(frame, throughProxy...)
			binary.BigEndian.PutUint32(frame, size+5)
			binary.BigEndian.PutUint32(frame[4:], size+5-4)
		}
		if _, err := client.Write(frame); err != nil {
			return
		}
	}
}
