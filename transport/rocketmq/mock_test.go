package rocketmq

import (
	"context"
	"encoding/binary"
	"encoding/json"
	"io"
	"net"
	"slices"
	"sync"
	"testing"

	"github.com/capbus/gocap/internal/remoting"
)

// openMock returns a transport whose servers are respond, which gets one request at a time.
func openMock(t *testing.T, url string, respond func(addr string, request remoting.Frame) remoting.Frame) *Transport {
	t.Helper()
	var mu sync.Mutex
	tr := New(Config{URL: url, Dial: func(_ context.Context, _, addr string) (net.Conn, error) {
		client, server := net.Pipe()
		go func() {
			var sizes [2]uint32 // of the frame and its header
			for binary.Read(server, binary.BigEndian, &sizes) == nil {
				var request remoting.Frame
				data := make([]byte, sizes[0]-4)
				if _, err := io.ReadFull(server, data); err != nil || json.Unmarshal(data[:sizes[1]], &request) != nil {
					return
				}
				mu.Lock()
				response := respond(addr, request)
				mu.Unlock()
				response.ID = request.ID
				response.Flag = 1
				header, _ := json.Marshal(response)
				data = slices.Concat(header, response.Body)
				_ = binary.Write(server, binary.BigEndian, []uint32{uint32(4 + len(data)), uint32(len(header))}) //nolint:gosec // they are small
				_, _ = server.Write(data)
			}
		}()
		return client, nil
	}})
	t.Cleanup(func() { _ = tr.Close() })
	return tr
}
