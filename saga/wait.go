package saga

import (
	"context"
	"fmt"
	"slices"
	"strings"
	"sync"
	"time"

	"github.com/capbus/gocap/cap"
	"github.com/capbus/gocap/internal/util/backoff"
	"github.com/capbus/gocap/storage"
)

// Wait returns when the saga has finished: at once if this bus finishes it, and
// otherwise at its next poll, within half a second. Check the Status: a compensated saga is not
// an error. Call it after the commit, and not from a handler. It fails like Get, with
// ErrNeedsAttention, or when ctx ends; the saga continues regardless.
func (d Definition[D]) Wait(ctx context.Context, bus *cap.Bus, id string) (State[D], error) {
	id = strings.Clone(id) // it can stay in the map as the key of other calls
	ended, remove := waiters.add(waitKey{bus, storage.SagaKey{Name: d.Name, ID: id}})
	defer remove()
	wait := backoff.Backoff{Min: 10 * time.Millisecond, Max: 500 * time.Millisecond}
	next := latest
	for {
		state, err := d.read(ctx, bus, id, next)
		ends := state.Status.Finished() || state.Status == NeedsAttention
		switch {
		case err != nil:
			return state, err
		case ends && next != confirmed:
			next = confirmed
			continue
		case state.Status.Finished():
			return state, nil
		case state.Status == NeedsAttention:
			return state, fmt.Errorf("saga %s %q: %w: %s", d.Name, id, ErrNeedsAttention, state.Problem)
		}
		next = latest
		select {
		case <-ended:
			next = confirmed
		case <-time.After(wait.Next()):
		case <-ctx.Done():
			return state, fmt.Errorf("saga %s %q is still %s: %w", d.Name, id, state.Status, context.Cause(ctx))
		}
	}
}

// consistency says whether a failover may still undo what is read.
type consistency uint8

const (
	latest    consistency = iota
	confirmed             // it can wait for a standby
)

// confirming is a store whose reads a failover cannot undo.
type confirming struct{ storage.SagaStore }

func (c confirming) Sagas(ctx context.Context, q storage.SagaQuery) ([][]byte, error) {
	q.Confirmed = true
	return c.SagaStore.Sagas(ctx, q)
}

// waiters has the running calls of Wait.
var waiters waitList //nolint:gochecknoglobals // a Definition is a value, and has no state

// waitKey has the bus, because parallel tests in synctest bubbles must not signal each other.
type waitKey struct {
	bus  *cap.Bus
	saga storage.SagaKey
}

type waitList struct {
	mu    sync.Mutex
	calls map[waitKey][]chan struct{}
}

func (w *waitList) add(key waitKey) (ended <-chan struct{}, remove func()) {
	w.mu.Lock()
	defer w.mu.Unlock()
	if w.calls == nil {
		w.calls = map[waitKey][]chan struct{}{}
	}
	c := make(chan struct{}, 1)
	w.calls[key] = append(w.calls[key], c)
	return c, func() {
		w.mu.Lock()
		defer w.mu.Unlock()
		if w.calls[key] = slices.DeleteFunc(w.calls[key], func(other chan struct{}) bool { return other == c }); len(w.calls[key]) == 0 {
			delete(w.calls, key)
		}
	}
}

func (w *waitList) wake(key waitKey) {
	w.mu.Lock()
	defer w.mu.Unlock()
	for _, c := range w.calls[key] {
		wake(c)
	}
}
