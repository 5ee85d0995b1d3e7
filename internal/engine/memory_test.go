package engine

import (
	"encoding/binary"
	"testing"

	"github.com/capbus/gocap/storage"
)

// TestInFlightForgetsCompletedRows: what it remembers of settled rows is bounded by what was
// settled while the oldest poll was open.
func TestInFlightForgetsCompletedRows(t *testing.T) {
	t.Parallel()
	var h InFlight
	n := uint64(0)
	next := func() (id storage.ID) {
		n++
		binary.BigEndian.PutUint64(id[:], n)
		return id
	}
	for range 1000 { // without a poll nothing is remembered
		id := next()
		h.Hold(id)
		h.Leave(id)
	}
	if len(h.left)+len(h.order)+len(h.held) != 0 {
		t.Fatalf("%d ids are remembered though no poll is open", len(h.left)+len(h.order))
	}
	poll := h.Begin()
	for range 1000 { // there is always a poll open, but none for long
		for range 100 {
			id := next()
			h.Hold(id)
			h.Leave(id)
		}
		following := h.Begin()
		poll.End()
		poll = following
		if len(h.left) > 100 || len(h.order) > 100 {
			t.Fatalf("%d ids are remembered for a poll during which at most 100 were settled", len(h.left))
		}
	}
	poll.End()
	if len(h.left)+len(h.order)+len(h.polls)+len(h.held) != 0 {
		t.Errorf("after the last poll %d ids are remembered", len(h.left)+len(h.order))
	}
}
