package rabbitmq

import (
	"errors"
	"math/rand/v2"
	"testing"
)

// TestEachOutcomeIsFlushedOnce plays a broker: whatever the order of answers, each
// delivery is settled once and as it was answered, and acks without a gap go
// together.
func TestEachOutcomeIsFlushedOnce(t *testing.T) {
	t.Parallel()
	for range 300 {
		h := newInFlight()
		want := map[uint64]answerKind{}
		open := map[uint64]bool{} // what the broker waits for
		flush := func() {
			for _, a := range h.take() {
				settle(t, open, want, a)
			}
		}
		for tag := uint64(1); tag <= 60; tag++ {
			h.add()
			open[tag] = true
			for range rand.IntN(3) { //nolint:gosec // a test
				n := 1 + rand.Uint64N(tag) //nolint:gosec // a test
				kind := acked
				if rand.IntN(4) == 0 { //nolint:gosec // a test
					kind = []answerKind{nacked, rejected}[rand.IntN(2)] //nolint:gosec // a test
				}
				if want[n] == unanswered {
					want[n] = kind
				}
				if err := h.answer(n, kind, 0); err != nil {
					t.Fatal(err)
				}
			}
			if rand.IntN(5) == 0 { //nolint:gosec // a test
				flush()
			}
		}
		flush()
		for tag := uint64(1); tag <= 60; tag++ {
			if open[tag] != (want[tag] == unanswered) {
				t.Fatalf("delivery %d: answered %v, sent: %t", tag, want[tag], !open[tag])
			}
		}
	}
}

func settle(t *testing.T, open map[uint64]bool, want map[uint64]answerKind, a ackFrame) {
	t.Helper()
	if !open[a.tag] || want[a.tag] != a.kind {
		t.Fatalf("delivery %d: sent %v, answered %v, the broker waits for it: %t", a.tag, a.kind, want[a.tag], open[a.tag])
	}
	for tag := range open {
		if tag == a.tag || a.multiple && tag < a.tag {
			if want[tag] != a.kind {
				t.Fatalf("delivery %d: sent %v along with %d, answered %v", tag, a.kind, a.tag, want[tag])
			}
			delete(open, tag)
		}
	}
}

func TestAcksAreBatched(t *testing.T) {
	t.Parallel()
	h := newInFlight()
	for tag := uint64(1); tag <= 500; tag++ {
		h.add()
		if err := h.answer(tag, acked, 0); err != nil {
			t.Fatal(err)
		}
	}
	if flushed := h.take(); len(flushed) != 1 || flushed[0] != (ackFrame{tag: 500, kind: acked, multiple: true}) {
		t.Errorf("500 acks are sent as %v, want one frame", flushed)
	}
}

func TestNoOutcomeAfterClose(t *testing.T) {
	t.Parallel()
	h := newInFlight()
	for range 3 {
		h.add()
	}
	if err := h.answer(1, acked, 0); err != nil {
		t.Fatal(err)
	}
	if err := h.answer(2, nacked, 1<<40); err != nil { // waits, and goes back with the channel
		t.Fatal(err)
	}
	if first, err := h.reserve(1); first || err != nil {
		t.Errorf("reserved after an ack: %t, %v", first, err)
	}
	h.close()
	if err := h.answer(3, acked, 0); !errors.Is(err, errNotInFlight) {
		t.Errorf("an ack after the end: %v", err)
	}
	if first, err := h.reserve(3); first || !errors.Is(err, errNotInFlight) {
		t.Errorf("reserved after the end: %t, %v", first, err)
	}
	if flushed := h.take(); len(flushed) != 1 || flushed[0].tag != 1 {
		t.Errorf("sent %v, want the ack alone", flushed)
	}
}
