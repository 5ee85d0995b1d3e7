package harness

import (
	"bytes"
	"net"
	"strconv"
	"sync"
	"testing"
)

// After one of these statements, Proxy cuts the connection at its next COMMIT.
const (
	CutBefore = "SELECT 1 /* cut before */" // the server never gets the COMMIT
	CutAfter  = "SELECT 1 /* cut after */"  // the client never gets the reply
)

// Proxy starts a TCP proxy for a database server, and returns its host and port.
func Proxy(tb testing.TB, host string, port uint16) (string, uint16) {
	tb.Helper()
	target := net.JoinHostPort(host, strconv.Itoa(int(port)))
	l, err := net.Listen("tcp", "127.0.0.1:0") //nolint:noctx // the test ends it
	Must(tb, err)
	var all sync.WaitGroup
	all.Go(func() {
		for {
			client, err := l.Accept()
			if err != nil {
				return
			}
			all.Go(func() { Relay(client, target) })
		}
	})
	tb.Cleanup(func() {
		Must(tb, l.Close())
		all.Wait() // the pools have already been closed
	})
	addr, _ := l.Addr().(*net.TCPAddr)
	return "127.0.0.1", addr.AddrPort().Port()
}

// Relay proxies one connection to target, obeying CutBefore and CutAfter.
func Relay(client net.Conn, target string) {
	defer client.Close()                   //nolint:errcheck // it only ends it
	server, err := net.Dial("tcp", target) //nolint:noctx // as the client
	if err != nil {
		return
	}
	var answers sync.WaitGroup
	defer answers.Wait()
	defer server.Close() //nolint:errcheck // as above
	mute := make(chan struct{})
	answers.Go(func() { relayReplies(client, server, mute) })
	var cut string
	buf := make([]byte, 64<<10)
	for {
		n, err := client.Read(buf)
		output := buf[:n]
		switch {
		case bytes.Contains(output, []byte("cut before")):
			cut = CutBefore
		case bytes.Contains(output, []byte("cut after")):
			cut = CutAfter
		case cut != "" && bytes.Contains(bytes.ToLower(output), []byte("commit")):
			if cut == CutAfter {
				close(mute)
				_, _ = server.Write(output)
				answers.Wait() // until the server has answered
			}
			return
		}
		if _, werr := server.Write(output); err != nil || werr != nil {
			return
		}
	}
}

// relayReplies forwards the server's replies. Once mute is closed, it drops the next
// reply and disconnects.
func relayReplies(client, server net.Conn, mute <-chan struct{}) {
	defer client.Close() //nolint:errcheck // as above
	buf := make([]byte, 64<<10)
	for {
		n, err := server.Read(buf)
		select {
		case <-mute:
			return
		default:
		}
		if _, werr := client.Write(buf[:n]); err != nil || werr != nil {
			return
		}
	}
}
