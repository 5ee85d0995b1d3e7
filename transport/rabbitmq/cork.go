package rabbitmq

import (
	"bufio"
	"net"
	"sync"
)

// corkSize is how many bytes a corked connection collects before it writes them.
const corkSize = 32 << 10

// corkable joins the writes between cork and uncork. amqp091 writes each message by itself, which costs the
// client a system call and the broker a read. It is safe for concurrent use.
type corkable struct {
	net.Conn

	mu     sync.Mutex
	corks  int
	buffer *bufio.Writer // keeps its first error, so that nothing is written after a gap
}

func newCorkable(c net.Conn) *corkable {
	return &corkable{Conn: c, buffer: bufio.NewWriterSize(c, corkSize)}
}

// Write implements io.Writer.
func (c *corkable) Write(p []byte) (int, error) {
	c.mu.Lock()
	defer c.mu.Unlock()
	n, err := c.buffer.Write(p)
	if err == nil && c.corks == 0 {
		err = c.buffer.Flush()
	}
	return n, err
}

// cork delays the writes of all channels. The caller must not wait for the broker before it has called uncork.
func (c *corkable) cork() {
	c.mu.Lock()
	defer c.mu.Unlock()
	c.corks++
}

// uncork writes all that was delayed, even if another caller still has a cork.
func (c *corkable) uncork() error {
	c.mu.Lock()
	defer c.mu.Unlock()
	c.corks--
	return c.buffer.Flush()
}
