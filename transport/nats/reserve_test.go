package nats

import (
	"testing"

	"github.com/capbus/gocap/transport"
)

func TestTheReserveCountsAllThatIsSent(t *testing.T) {
	t.Parallel()
	tr := New(Config{URL: "nats://127.0.0.1:4222"}) // it does not connect
	tr.limited.Store(true)
	for key, extra := range map[string]int{"": 0, "k": batchHeaderBytes} {
		m := &transport.Message{ID: "1", Topic: "order.placed", Headers: map[string]string{transport.HeaderKey: key}, Body: []byte("x")}
		msg, err := tr.encode(m)
		if err != nil {
			t.Fatal(err)
		}
		tr.reserve.room = 0
		if err := tr.admit(msg, extra); err != nil {
			t.Fatal(err)
		}
		want := int64(msg.Size() + extra + recordOverhead)
		if inFlight, admitted := tr.storedSize(m), -tr.reserve.room; inFlight != want || admitted != want {
			t.Errorf("with the key %q, the reserve counts %d bytes in flight and %d when admitted, want %d", key, inFlight, admitted, want)
		}
	}
}
