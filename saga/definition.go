// Package saga runs an operation across services so that it ends all done or all undone.
// It needs no server of its own: commands and replies are ordinary messages, and the
// state commits with them.
//
// The coordinating service subscribes [Definition.Coordinator] and calls
// [Definition.Start]. Each other service subscribes its handlers with [Participant].
// A saga gives no isolation: others see the effect of a step that is later compensated.
package saga

import (
	"cmp"
	"context"
	"encoding/json"
	"errors"
	"fmt"
	"reflect"
	"regexp"
	"slices"
	"strings"
	"time"

	"github.com/capbus/gocap/internal/metadata/sagastore"
	"github.com/capbus/gocap/saga/sagastate"
	"github.com/capbus/gocap/transport"
)

// Definition describes a saga whose data has the type D, which is stored as JSON. It is a
// plain value without state.
type Definition[D any] struct {
	// Name must be unique among the services on a broker: up to 100 letters, digits, "-" and "_".
	Name string
	// Version must change when the steps, their topics or the fields of D change. Keep the
	// old definition's Coordinator until its sagas have finished. Defaults to 1.
	Version int
	Steps   []Step[D]

	// FinishedTopic, if set, receives the final State[D] of each saga. See
	// State.Truncated for large data.
	FinishedTopic string
	// OnAttention is called, at least once, when a saga starts to need attention. It runs as
	// a handler, so an error causes a retry.
	OnAttention func(context.Context, State[D]) error
	// AttentionAfter is how long a command that must succeed, such as a compensation, may
	// stay without a reply before the saga needs attention. Defaults to an hour.
	AttentionAfter time.Duration
	// Retention is how long finished sagas and the participants' markers are kept. An older
	// command is rejected, because it could be a duplicate, unless it repeats one that has
	// failed permanently. Defaults to 30 days.
	Retention time.Duration
}

// Step is one participant's part of a saga.
type Step[D any] struct {
	Name string
	// Action does the step's work. The first steps may leave it out, and have only a Compensate.
	// Such a step stands for what the caller has done in the transaction of Start, such as creating
	// an order, and counts as succeeded from the start. A step with an Action must follow.
	Action Command[D]
	// Compensate undoes the action after a later refusal, or after its own timeout. Its
	// handler must use the same database as the action's. Without it, a timeout asks the
	// participant to cancel the action; if that has already run, the saga continues.
	Compensate Command[D]
	// AlwaysCompensate runs Compensate whenever the action may have begun, even if it was
	// refused or its transaction was rolled back. Set it if the action calls another system,
	// such as a payment gateway. The compensation must accept that there is nothing to undo.
	AlwaysCompensate bool
	// Confirm is sent once every action of the saga has succeeded.
	Confirm Command[D]
	// Timeout limits the wait for the action's reply. Defaults to five minutes, and is
	// required with Await. After the point of no return it replaces AttentionAfter instead.
	Timeout time.Duration
	// WithPrevious runs the step in parallel with the one before it.
	WithPrevious bool
	// PointOfNoReturn means that once this step has succeeded, nothing is compensated.
	// Later actions are retried even if they refuse.
	PointOfNoReturn bool
}

// Command is a message to a participant. Make it with Send, Call or Await. Their functions run
// inside a transaction and may run again, so they must only compute.
type Command[D any] struct {
	topic   string
	payload func(D) ([]byte, error)
	apply   func(*D, []byte) error
	// The types of the payload and of the result or signal, or nil.
	sent, received reflect.Type
	awaits         bool
}

// Send returns a command whose payload is built from the saga's data. The functions given to
// Send, Call and Await run again after a rollback, so they should be quick and have no side effects.
func Send[D, P any](topic string, payload func(D) P) Command[D] {
	c := Command[D]{topic: topic, sent: reflect.TypeFor[P]()}
	if payload != nil {
		c.payload = func(data D) ([]byte, error) { return transport.JSON.Encode(payload(data)) }
	}
	return c
}

// Call is Send for an action with a result, which keep stores in the data for later steps.
func Call[D, P, R any](topic string, payload func(D) P, keep func(*D, R)) Command[D] {
	if keep == nil {
		return Command[D]{topic: topic} // Validate reports it
	}
	c := Send(topic, payload)
	c.apply = applying(keep)
	c.received = reflect.TypeFor[R]()
	return c
}

// Await returns an action that sends nothing, and waits for Definition.Signal with a
// payload of type P. keep, which may be nil, stores the payload in the data as soon as the
// signal arrives, even if that is before the step's turn.
func Await[D, P any](keep func(*D, P)) Command[D] {
	if keep == nil {
		keep = func(*D, P) {}
	}
	return Command[D]{awaits: true, apply: applying(keep), received: reflect.TypeFor[P]()}
}

func applying[D, R any](keep func(*D, R)) func(*D, []byte) error {
	return func(data *D, encoded []byte) error {
		if len(encoded) == 0 {
			return errors.New("the reply has no result; use saga.ParticipantWithResult")
		}
		result, err := decodeReceived[R](encoded)
		if err == nil {
			keep(data, result)
		}
		return err
	}
}

func (c Command[D]) isSet() bool { return c.topic != "" || c.payload != nil || c.awaits }

// doneBeforeStart reports whether the step's work is that of the caller of Start.
func (s Step[D]) doneBeforeStart() bool { return !s.Action.isSet() }

const defaultTimeout = 5 * time.Minute

func (d Definition[D]) attentionAfter() time.Duration { return cmp.Or(d.AttentionAfter, time.Hour) }
func (d Definition[D]) retention() time.Duration      { return cmp.Or(d.Retention, 30*24*time.Hour) }

func (d Definition[D]) version() string { return fmt.Sprint("v", cmp.Or(d.Version, 1)) }

func (d Definition[D]) replyTopic() string { return sagastate.ReplyTopic(d.Name, d.version()) }

const maxName = 100

var (
	validName = regexp.MustCompile(fmt.Sprintf(`^[\w-]{1,%d}$`, maxName))
	namePart  = regexp.MustCompile(`[\w-]+`)
)

// nameProblem describes a name that is not valid, and suggests a similar one if there is any.
func nameProblem(name string) string {
	problem := fmt.Sprintf(`Name must have 1 to %d letters, digits, "-" or "_"`, maxName)
	similar := strings.Join(namePart.FindAllString(name, -1), "-")
	if similar == "" {
		return problem
	}
	return fmt.Sprintf("%s, such as %.*q", problem, maxName, similar)
}

// Validate reports every problem of the definition. Starting its bus or a saga calls it.
func (d Definition[D]) Validate() error { return errors.Join(d.validateSteps(), d.validateTypes()) }

// validateTypes reports fields that JSON would drop without an error.
func (d Definition[D]) validateTypes() error {
	var errs []error
	check := func(what string, t reflect.Type, stored bool) {
		if err := cmp.Or(checkProtobuf(t), fieldChecker{stored, map[reflect.Type]bool{}}.check(t)); err != nil {
			errs = append(errs, fmt.Errorf("saga %s: %s: %w", d.Name, what, err))
		}
	}
	check("the data cannot be stored", reflect.TypeFor[D](), true)
	for _, s := range d.Steps {
		for _, t := range []reflect.Type{s.Action.sent, s.Action.received, s.Compensate.sent, s.Confirm.sent} {
			if t != nil {
				check("a payload or result of step "+s.Name+" cannot be sent", t, false)
			}
		}
	}
	return errors.Join(errs...)
}

func (d Definition[D]) validateSteps() error {
	var errs []error
	at := "saga " + d.Name
	check := func(ok bool, problem string) {
		if !ok {
			errs = append(errs, fmt.Errorf("%s: %s", at, problem))
		}
	}
	checkErr := func(what string, err error) {
		if err != nil {
			errs = append(errs, fmt.Errorf("%s: %s: %w", at, what, err))
		}
	}
	checkDuration := func(what string, v time.Duration) {
		check(v == 0 || v >= time.Millisecond && v <= 10*365*24*time.Hour, what+" must be between a millisecond and ten years, such as 30*time.Second")
	}
	checkName := func(name string) {
		if !validName.MatchString(name) {
			errs = append(errs, fmt.Errorf("%s: %s", at, nameProblem(name)))
		}
	}
	checkName(d.Name)
	check(d.Version >= 0, "Version is negative")
	check(len(d.Steps) > 0, "there are no Steps")
	checkDuration("AttentionAfter", d.AttentionAfter)
	checkDuration("Retention", d.Retention)
	_, err := dataShape[D]()
	checkErr("the data cannot be stored", err)
	if d.FinishedTopic != "" {
		checkErr("FinishedTopic", transport.CheckTopic(d.FinishedTopic))
	}
	names := map[string]bool{}
	firstAction := slices.IndexFunc(d.Steps, func(s Step[D]) bool { return s.Action.isSet() })
	for i, s := range d.Steps {
		at = fmt.Sprintf("saga %s: step %d (%s)", d.Name, i+1, s.Name)
		checkName(s.Name)
		check(!names[s.Name], "another step has this Name")
		names[s.Name] = true
		for _, c := range []Command[D]{s.Action, s.Compensate, s.Confirm} {
			if c.isSet() && !c.awaits {
				checkErr("topic", transport.CheckTopic(c.topic))
				check(c.payload != nil, "a function of Send or Call is nil")
			}
		}
		check(s.Compensate.apply == nil && s.Confirm.apply == nil, "only an Action has a result or a signal; use saga.Send")
		if s.doneBeforeStart() {
			check(s.Compensate.isSet() && i < firstAction, "Action is required; only the first steps may have just a Compensate, and a step with an Action must follow them")
			hasOptions := s.Confirm.isSet() || s.Timeout != 0 || s.AlwaysCompensate || s.WithPrevious || s.PointOfNoReturn
			check(!hasOptions, "a step without an Action can have only Name and Compensate; to confirm its work, add a last step with an Action")
			continue
		}
		check(!s.Action.awaits || s.Timeout != 0, "Await needs a Timeout")
		check(!s.AlwaysCompensate || s.Compensate.isSet() && !s.Action.awaits, "AlwaysCompensate needs a Compensate, and an Action other than Await")
		checkDuration("Timeout", s.Timeout)
		check(cmp.Or(s.Timeout, defaultTimeout) <= d.retention()/2, "Retention must be at least twice the Timeout")
		check(i > firstAction || !s.WithPrevious, "the first step with an Action cannot have WithPrevious")
		check(i == 0 || !s.WithPrevious || !s.PointOfNoReturn && !d.Steps[i-1].PointOfNoReturn, "the point of no return cannot run in parallel")
		check(!d.forwardOnly(i) || !s.Compensate.isSet() && !s.PointOfNoReturn, "a step after the point of no return cannot have Compensate or PointOfNoReturn")
	}
	return errors.Join(errs...)
}

// forwardOnly reports whether a step comes after the point of no return.
func (d Definition[D]) forwardOnly(step int) bool {
	for _, s := range d.Steps[:step] {
		if s.PointOfNoReturn {
			return true
		}
	}
	return false
}

func (d Definition[D]) stepIndex(name string) int {
	return slices.IndexFunc(d.Steps, func(s Step[D]) bool { return s.Name == name })
}

// abortRules returns what an abort does while each step's action is in flight.
func (d Definition[D]) abortRules() []sagastore.AbortRule {
	// Once such a step has succeeded, undoing the others would leave the saga half done.
	irreversible := func(s Step[D]) bool { return !s.Compensate.isSet() && !s.Action.awaits }
	rules := make([]sagastore.AbortRule, len(d.Steps))
	for i, s := range d.Steps {
		end := i + 1 // of the step's parallel group
		for end < len(d.Steps) && d.Steps[end].WithPrevious {
			end++
		}
		switch {
		case d.forwardOnly(i), slices.ContainsFunc(d.Steps[:i], irreversible), end > i+1 && slices.ContainsFunc(d.Steps[i:end], irreversible),
			s.WithPrevious && irreversible(s):
			rules[i] = sagastore.AbortTooLate
		case irreversible(s):
			rules[i] = sagastore.AbortCancels
		default:
			rules[i] = sagastore.AbortCompensates
		}
	}
	return rules
}

func decodeData[D any](stored json.RawMessage) (data D, err error) {
	err = transport.JSON.Decode(stored, &data)
	return data, err
}
