package circuit

import (
	"testing"
	"time"
)

func TestLastAttemptDoesNotCountIfTheOutageEndsDuringIt(t *testing.T) {
	t.Parallel()
	b := New(Config{Window: 20, Failures: 16, Interval: time.Second, MaxInterval: time.Second}, func() {})
	m, other := Message{ID: [16]byte{1}}, Message{ID: [16]byte{2}}
	b.Failed(m, b.Begin(), false)
	slow := b.Begin()
	b.Succeeded(other, b.Begin())
	if counts, _ := b.Failed(m, slow, true); counts {
		t.Error("the attempt that began before the first success counts")
	}
	if counts, _ := b.Failed(m, b.Begin(), true); !counts {
		t.Error("the attempt that began after the success does not count")
	}
}
