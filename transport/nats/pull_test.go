package nats

import (
	"testing"

	natsgo "github.com/nats-io/nats.go"
)

func TestPullWaitsForMessagesBehindItsCompletion(t *testing.T) {
	t.Parallel()
	p := &puller{open: &pull{reply: "inbox.1", batch: 1, bytes: minPullBytes}}
	err := p.status(&natsgo.Msg{Subject: "inbox.1", Header: natsgo.Header{"Status": {"409"}, "Description": {"Batch Completed"}}})
	if err != nil || p.open == nil {
		t.Fatalf("the pull has ended before its last message: %v", err)
	}
	if p.count(&natsgo.Msg{}); p.open != nil {
		t.Error("the last message has not ended the pull")
	}
}
