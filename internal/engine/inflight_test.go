package engine_test

import (
	"math/rand/v2"
	"sync"
	"testing"

	"github.com/capbus/gocap/internal/engine"
	"github.com/capbus/gocap/internal/message/ids"
	"github.com/capbus/gocap/storage"
)

func TestRowInFlightIsNotTakenAgain(t *testing.T) {
	t.Parallel()
	var h engine.InFlight
	inserted, read := storage.ID(ids.New()), storage.ID(ids.New())
	h.Hold(inserted)
	poll := h.Begin()
	if poll.Take(inserted) {
		t.Error("a row was taken that was in flight before its insert")
	}
	if !poll.Take(read) || poll.Take(read) {
		t.Error("a row was not taken once")
	}
	poll.End()
	later := h.Begin()
	defer later.End()
	if later.Take(read) {
		t.Error("a later poll took a row that is in flight")
	}
	if n := h.Len(); n != 2 {
		t.Errorf("%d rows in flight, want 2", n)
	}
}

// TestPollOlderThanOutcomeDoesNotTakeRow: it may have read the row as it was
// before, and would start it again.
func TestPollOlderThanOutcomeDoesNotTakeRow(t *testing.T) {
	t.Parallel()
	var h engine.InFlight
	id := storage.ID(ids.New())
	h.Hold(id)
	before, other := h.Begin(), h.Begin()
	h.Leave(id)
	after := h.Begin()
	other.End() // the knowledge must not go with another poll
	if before.Take(id) {
		t.Error("a poll that began before the settle took the row")
	}
	if !after.Take(id) {
		t.Error("a poll that began after the settle did not take the row")
	}
	h.Leave(id)
	if before.Take(id) || after.Take(id) {
		t.Error("a poll took the row again after its second run")
	}
	before.End()
	after.End()
	fresh := h.Begin()
	defer fresh.End()
	if !fresh.Take(id) {
		t.Error("a row that left the in-flight set is never taken again")
	}
}

func TestLeaveOfRowNotInFlightChangesNothing(t *testing.T) {
	t.Parallel()
	var h engine.InFlight
	poll := h.Begin()
	defer poll.End()
	id := storage.ID(ids.New())
	h.Leave(id)
	if !poll.Take(id) {
		t.Error("a row that was never in flight counts as settled")
	}
}

// model is an in-flight set that forgets nothing.
type model struct {
	now  int
	held map[storage.ID]bool
	left map[storage.ID]int
}

// TestInFlightMatchesModel compares random histories with a model that forgets nothing.
func TestInFlightMatchesModel(t *testing.T) {
	t.Parallel()
	for seed := range uint64(300) {
		rng := rand.New(rand.NewPCG(seed, 1)) //nolint:gosec // repeatable on purpose
		m := model{held: map[storage.ID]bool{}, left: map[storage.ID]int{}}
		var h engine.InFlight
		polls, began := []*engine.Poll{}, []int{}
		for step := range 400 {
			m.now++
			id := idOf(rng.IntN(6))
			switch op := rng.IntN(10); {
			case op < 2 && len(polls) < 5:
				polls, began = append(polls, h.Begin()), append(began, m.now)
			case op < 3 && len(polls) > 0:
				i := rng.IntN(len(polls))
				polls[i].End()
				polls, began = append(polls[:i], polls[i+1:]...), append(began[:i], began[i+1:]...)
			case op < 7 && len(polls) > 0:
				i := rng.IntN(len(polls))
				want := !m.held[id] && m.left[id] <= began[i]
				if got := polls[i].Take(id); got != want {
					t.Fatalf("seed %d, step %d: taken %v, want %v", seed, step, got, want)
				}
				if want {
					m.held[id] = true
				}
			case op < 8:
				h.Hold(id)
				m.held[id] = true
			default:
				h.Leave(id)
				if m.held[id] {
					delete(m.held, id)
					m.left[id] = m.now
				}
			}
			if h.Len() != len(m.held) {
				t.Fatalf("seed %d, step %d: %d in flight, want %d", seed, step, h.Len(), len(m.held))
			}
		}
	}
}

// TestRowIsTakenByOnePollAtATime lets polls compete for rows.
func TestRowIsTakenByOnePollAtATime(t *testing.T) {
	t.Parallel()
	var h engine.InFlight
	var mu sync.Mutex
	running := map[storage.ID]bool{}
	var wg sync.WaitGroup
	for worker := range uint64(8) {
		wg.Go(func() {
			rng := rand.New(rand.NewPCG(worker, 2)) //nolint:gosec // repeatable on purpose
			for range 2000 {
				poll := h.Begin()
				id := idOf(rng.IntN(10))
				if poll.Take(id) {
					mu.Lock()
					if running[id] {
						t.Errorf("%v is run twice at once", id)
					}
					running[id] = true
					mu.Unlock()
					mu.Lock()
					running[id] = false
					mu.Unlock()
					h.Leave(id)
				}
				poll.End()
			}
		})
	}
	wg.Wait()
	if h.Len() != 0 {
		t.Errorf("%d rows left in flight", h.Len())
	}
}
