package cap_test

import (
	"sync/atomic"
	"testing"

	"github.com/capbus/gocap/cap"
	"github.com/capbus/gocap/cap/internal/testrig"
	"github.com/capbus/gocap/transport"
	"github.com/capbus/gocap/transport/memqueue"
)

type traitsCounter struct {
	transport.Transport

	calls atomic.Int64
}

func (c *traitsCounter) Traits() transport.Traits {
	c.calls.Add(1)
	return c.Transport.Traits()
}

func TestPublishReadsTheTraitsOnce(t *testing.T) {
	t.Parallel()
	counter := &traitsCounter{Transport: memqueue.New(memqueue.Config{})}
	r := testrig.New(t, cap.Options{Transport: counter})
	before := counter.calls.Load()
	testrig.PublishNumbers(t, r, "t", 10, 0)
	if n := counter.calls.Load() - before; n > 1 {
		t.Errorf("ten messages read the traits %d times", n)
	}
}
