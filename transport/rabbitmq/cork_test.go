package rabbitmq

import (
	"errors"
	"io"
	"net"
	"slices"
	"testing"
)

// recordedWrites is a connection that can only be written to.
type recordedWrites struct {
	net.Conn

	writes []string
	err    error
}

func (c *recordedWrites) Write(p []byte) (int, error) {
	if c.err != nil {
		return 0, c.err
	}
	c.writes = append(c.writes, string(p))
	return len(p), nil
}

func TestEachUncorkWritesWhatWasDelayed(t *testing.T) {
	t.Parallel()
	socket := &recordedWrites{}
	c := newCorkable(socket)
	write := func(text string) error {
		_, err := io.WriteString(c, text)
		return err
	}
	before := write("a")
	c.cork()
	c.cork()
	err := errors.Join(before, write("b"), write("c"), c.uncork(), write("d"), write("e"), c.uncork(), write("f"), write("g"))
	if want := []string{"a", "bc", "de", "f", "g"}; err != nil || !slices.Equal(socket.writes, want) {
		t.Errorf("the writes are %q, want %q; error: %v", socket.writes, want, err)
	}
}

func TestNothingIsWrittenAfterDelayedBytesWereLost(t *testing.T) {
	t.Parallel()
	socket := &recordedWrites{err: io.ErrClosedPipe}
	c := newCorkable(socket)
	c.cork()
	c.cork()
	if _, err := io.WriteString(c, "lost"); err != nil {
		t.Fatal(err)
	}
	first := c.uncork()
	socket.err = nil
	second := c.uncork()
	_, later := io.WriteString(c, "later")
	for _, err := range []error{first, second, later} {
		if !errors.Is(err, io.ErrClosedPipe) {
			t.Errorf("the error is %v", err)
		}
	}
	if len(socket.writes) > 0 {
		t.Errorf("the writes are %q", socket.writes)
	}
}
