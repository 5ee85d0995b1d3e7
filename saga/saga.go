package saga

import (
	"context"
	"errors"
	"fmt"
	"time"
	"unicode/utf8"

	"github.com/capbus/gocap/cap"
	"github.com/capbus/gocap/internal/backoff"
	"github.com/capbus/gocap/internal/ratelog"
	"github.com/capbus/gocap/saga/sagastate"
	"github.com/capbus/gocap/transport"
)

// Status is the state of a saga as a whole.
type Status = sagastate.Status

// The statuses. Completed means all done, and Compensated all undone. A saga that needs
// attention waits for an operator, or for a late reply.
const (
	Running        = sagastate.Running
	Compensating   = sagastate.Compensating
	NeedsAttention = sagastate.NeedsAttention
	Completed      = sagastate.Completed
	Compensated    = sagastate.Compensated
)

var (
	// ErrNotFound means that a saga was never started, is not committed yet, or has expired.
	ErrNotFound = sagastate.ErrNotFound
	// ErrOtherDefinition means that a saga was started by another version of its definition.
	ErrOtherDefinition = errors.New("the saga was started with another definition")
	// ErrNeedsAttention is returned by Wait for a saga that cannot finish by itself.
	ErrNeedsAttention = errors.New("the saga needs attention")
)

// State is a snapshot of a saga.
type State[D any] struct {
	ID     string `json:"id"`
	Status Status `json:"status"`
	Data   D      `json:"data"`
	// Reason describes which step caused the compensation, and why.
	Reason string `json:"reason,omitempty"`
	// Problem describes what needs attention.
	Problem string           `json:"problem,omitempty"`
	Steps   []sagastate.Step `json:"steps"`
}

var errNilBus = errors.New("the bus is nil")

// Start begins a saga in the transaction tx, which is as for cap.Publish. If a saga of
// this name has the business id already, it changes nothing and returns false. After an
// error, roll tx back. The bus need not be running, but one on its storage must serve the
// Coordinator.
func (d Definition[D]) Start(ctx context.Context, bus *cap.Bus, tx cap.Tx, id string, data D) (started bool, err error) {
	if err := d.Validate(); err != nil {
		return false, err
	}
	start := func(ctx context.Context, tx cap.Tx) (err error) {
		started, err = d.start(ctx, bus, tx, id, data)
		return err
	}
	switch {
	case bus == nil:
		err = errNilBus
	case id == "" || len(id) > 255 || !utf8.ValidString(id):
		err = errors.New("the id must be 1 to 255 bytes of UTF-8")
	case tx == cap.NoTx:
		err = bus.InTx(ctx, start)
	case tx != nil:
		err = start(ctx, tx)
	default:
		if tx, err = cap.TxFromContext(ctx); err == nil {
			err = start(ctx, tx)
		}
	}
	if err != nil {
		return false, fmt.Errorf("saga %s: start %.255q: %w", d.Name, id, err)
	}
	return started, nil
}

func (d Definition[D]) start(ctx context.Context, bus *cap.Bus, tx cap.Tx, id string, data D) (bool, error) {
	store, err := storeOf(bus)
	if err != nil {
		return false, err
	}
	s := &sagastate.Saga{Name: d.Name, ID: id, Run: cap.NewID(), Definition: d.identity()}
	if s.Data, err = transport.JSON.Encode(&data); err != nil {
		return false, err
	}
	for _, step := range d.Steps {
		s.Steps = append(s.Steps, sagastate.Step{Name: step.Name})
	}
	t := d.newTransition(bus, s)
	s.StartedAt, s.Trace = t.now, beginTrace(ctx, bus, d.replyTopic(), s.Run)
	if t.advance(); t.newlyStuck {
		return false, errors.New(s.Problem())
	}
	record, err := s.Record()
	if err != nil {
		return false, err
	}
	if inserted, err := store.InsertSaga(ctx, tx, record); err != nil || !inserted {
		return false, err
	}
	return true, t.publish(ctx, bus, tx)
}

// beginTrace shows the start to the bus's publish hooks as a message, and returns the
// headers that they add. These connect timeouts and repairs to the saga's trace.
func beginTrace(ctx context.Context, bus *cap.Bus, topic, run string) map[string]string {
	hooks := bus.Options().SendTrace
	if hooks == nil {
		return nil
	}
	m := &cap.Message{ID: run, Topic: topic, Headers: map[string]string{}}
	(&ratelog.Logger{Log: bus.Options().Logger}).Guard(ctx, "Publish", func() {
		if hooks.Publish != nil {
			hooks.Publish(ctx, m)
		}
		if hooks.Publishing != nil {
			if done := hooks.Publishing(ctx, []*cap.Message{m}); done != nil {
				done(nil)
			}
		}
	})
	return traceHeaders(m.Headers)
}

// Get reads the committed state of a saga. It fails with ErrNotFound, or with
// ErrOtherDefinition and a State without Data.
func (d Definition[D]) Get(ctx context.Context, bus *cap.Bus, id string) (State[D], error) {
	state, err := d.get(ctx, bus, id)
	if err != nil {
		err = fmt.Errorf("saga %s %.255q: %w", d.Name, id, err)
	}
	return state, err
}

func (d Definition[D]) get(ctx context.Context, bus *cap.Bus, id string) (State[D], error) {
	store, err := storeOf(bus)
	if err != nil {
		return State[D]{}, err
	}
	s, err := store.Get(ctx, d.Name, id)
	if err != nil {
		return State[D]{}, err
	}
	return stateOf[D](s, d.identity())
}

func stateOf[D any](s *sagastate.Saga, identity string) (state State[D], err error) {
	state = State[D]{ID: s.ID, Status: s.Status, Reason: s.Reason, Problem: s.Problem(), Steps: s.Steps}
	if err = checkIdentity(s, identity); err == nil {
		state.Data, err = decodeData[D](s.Data)
	}
	return state, err
}

func checkIdentity(s *sagastate.Saga, identity string) error {
	if s.Definition != identity {
		return fmt.Errorf("%w: %s instead of %s", ErrOtherDefinition, s.Definition, identity)
	}
	return nil
}

// Wait polls until the saga has finished. Check the Status: a compensated saga is not an
// error. Call it after the commit, and not from a handler. It fails like Get, with
// ErrNeedsAttention, or when ctx ends; the saga continues regardless.
func (d Definition[D]) Wait(ctx context.Context, bus *cap.Bus, id string) (State[D], error) {
	wait := backoff.Backoff{Min: 10 * time.Millisecond, Max: 500 * time.Millisecond}
	for {
		state, err := d.Get(ctx, bus, id)
		switch {
		case err != nil, state.Status.Finished():
			return state, err
		case state.Status == NeedsAttention:
			return state, fmt.Errorf("saga %s %q: %w: %s", d.Name, id, ErrNeedsAttention, state.Problem)
		case !wait.Sleep(ctx):
			return state, fmt.Errorf("saga %s %q is still %s: %w", d.Name, id, state.Status, context.Cause(ctx))
		}
	}
}
