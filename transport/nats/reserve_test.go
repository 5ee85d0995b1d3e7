package nats

import (
	"testing"

	"github.com/capbus/gocap/transport"
)

func TestTheReserveCountsAllThatIsSent(t *testing.T) {
	t.Parallel()
	tr := New(Config{URL: "nats://127.0.0.1:4222"}) // it does not connect
	for _, headers := range []map[string]string{nil, {"tenant": "acme", "trace": "1"}} {
		m := &transport.Message{ID: "1", Topic: "order.placed", Headers: headers, Body: []byte("x")}
		msg, err := tr.encode(m)
		if err != nil {
			t.Fatal(err)
		}
		if got, want := tr.storedSize(m), int64(msg.Size()+recordOverhead); got != want {
			t.Errorf("with the headers %v, the reserve counts %d of %d bytes", headers, got, want)
		}
	}
}
