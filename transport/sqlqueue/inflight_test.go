package sqlqueue

import (
	"testing"

	"github.com/capbus/gocap/transport"
	"github.com/capbus/gocap/transport/internal/broker"
)

func TestWindowIsBoundedInBytes(t *testing.T) {
	t.Parallel()
	const window = 10
	h := newInFlight()
	body := make([]byte, broker.WindowBytes/2)
	first := &delivery{inFlight: h, seq: 1, msg: &transport.Message{Body: body}}
	second := &delivery{inFlight: h, seq: 2, msg: &transport.Message{Body: body}}
	h.add([]*delivery{first, second})
	if free := h.free(window); free != 0 {
		t.Errorf("a window that is full in bytes has %d free slots", free)
	}
	first.Message().Body = nil // the receiver may modify it
	if err := first.Ack(); err != nil {
		t.Fatal(err)
	}
	if free := h.free(window); free != window-1 {
		t.Errorf("after an ack, %d slots are free, want %d", free, window-1)
	}
}
