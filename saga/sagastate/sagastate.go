// Package sagastate is the stored state of a saga, which can be read without its
// definition. Packages saga and operator share it. Its JSON form is a stored format.
package sagastate

import (
	"encoding/json"
	"errors"
	"fmt"
	"strings"
	"time"
)

var (
	// ErrNotFound means that a saga was never started, is not committed yet, or has expired.
	ErrNotFound = errors.New("no such saga")
	// ErrTooLate is the refusal to abort a saga that can only go forward.
	ErrTooLate = errors.New("the saga is past its point of no return or a step that cannot be undone, or all its actions have succeeded")
	// ErrUnknownDefinition is the refusal to abort a saga whose steps are not stored.
	ErrUnknownDefinition = errors.New("the saga's definition is not stored; start a coordinator that has it")
)

// Status is the state of a saga as a whole.
type Status string

// The statuses. Completed and Compensated are terminal.
const (
	Running        Status = "running"
	Compensating   Status = "compensating"
	NeedsAttention Status = "attention"
	Completed      Status = "completed"
	Compensated    Status = "compensated"
)

// Statuses returns every status.
func Statuses() []Status {
	return []Status{NeedsAttention, Running, Compensating, Completed, Compensated}
}

// Finished reports whether the status is terminal.
func (s Status) Finished() bool { return s == Completed || s == Compensated }

// Op is what a command asks of a participant.
type Op string

// The operations.
const (
	Action     Op = "action"
	Compensate Op = "compensate"
	Confirm    Op = "confirm"
	// Cancel follows the timeout of an action that has no compensation. It blocks the action
	// unless that has run, and its outcome is the action's.
	Cancel Op = "cancel"
)

// Outcome is how a call ended.
type Outcome string

// The outcomes. After Failed, TimedOut and Aborted, an action may or may not have had its effect.
const (
	Succeeded Outcome = "succeeded"
	Refused   Outcome = "refused"
	Failed    Outcome = "failed"
	TimedOut  Outcome = "timed out"
	Resolved  Outcome = "resolved" // by an operator
	Aborted   Outcome = "aborted"  // the saga was aborted while it waited for the reply
)

// Repair is an operator's decision on a call that needs attention.
type Repair string

// The repairs.
const (
	Retry   Repair = "retry"
	Resolve Repair = "resolve"
)

// Saga is one execution of a definition. Its times are by the coordinators' clocks.
type Saga struct {
	Name string `json:"name"`
	ID   string `json:"id"` // the business id
	// Run is unique, and is the correlation id of the saga's messages.
	Run string `json:"run"`
	// Definition is the version and the checksum of the definition, such as "v1-9f86d081884c".
	Definition string `json:"definition"`
	Status     Status `json:"status"`
	// Reason reports why the saga is compensated. It is empty while the saga goes forward.
	Reason    string          `json:"reason,omitempty"`
	Data      json.RawMessage `json:"data"`
	Steps     []Step          `json:"steps"`
	StartedAt time.Time       `json:"started_at"`
	EndedAt   time.Time       `json:"ended_at,omitzero"`
	Due       time.Time       `json:"due,omitzero"` // when a coordinator next checks its deadlines
	// Trace holds the headers of the saga's messages: its trace context, and the starter's own.
	Trace map[string]string `json:"trace,omitempty"`
	// Aborted is the reason of an abort. If Reason is empty, it came too late or is pending.
	Aborted string `json:"aborted,omitempty"`
	// Results holds the actions' results by step until the saga ends, for compensations and
	// confirmations that come after the participant's marker has expired.
	Results   map[string]json.RawMessage `json:"results,omitempty"`
	Conflicts []Conflict                 `json:"conflicts,omitempty"`
	// Erased means that an operator has removed the data, headers, reasons and errors.
	Erased bool `json:"erased,omitempty"`
}

// Conflict is a reply or a signal that contradicts what the saga has done. The saga needs
// attention, even if it had finished, until an operator resolves it.
type Conflict struct {
	Step     string `json:"step"`
	Problem  string `json:"problem"`
	Resolved bool   `json:"resolved,omitempty"`
}

// Step is the history of a step. Only its last call can be in flight.
type Step struct {
	Name  string `json:"name"`
	Calls []Call `json:"calls,omitempty"`
	// Unrequested are the operations whose success was reported before the saga had begun them, as happens
	// after the coordinator's database was restored.
	Unrequested []Op `json:"unrequested,omitempty"`
}

// Call is a command and its reply.
type Call struct {
	Op        Op        `json:"op"`
	StartedAt time.Time `json:"started_at"`
	// ValidUntil is the least time for which the participant remembers the command.
	ValidUntil time.Time `json:"valid_until,omitzero"`
	Deadline   time.Time `json:"deadline,omitzero"`
	EndedAt    time.Time `json:"ended_at,omitzero"`
	Outcome    Outcome   `json:"outcome,omitempty"` // empty while in flight
	Error      string    `json:"error,omitempty"`
	Retries    int       `json:"retries,omitempty"` // by operators
	// Stuck means that the call needs attention. Repair replaces it, from an operator's
	// request until a coordinator applies that.
	Stuck  bool   `json:"stuck,omitempty"`
	Repair Repair `json:"repair,omitempty"`
	// Halted means that none of the call's commands has had its effect or can still run, so
	// its work can be done by hand.
	Halted bool `json:"halted,omitempty"`
	// Unsent means that no command has been sent yet, because none could be built.
	Unsent bool `json:"unsent,omitempty"`
	// Ran means that the participant has succeeded, but the saga could not use its reply.
	// Read it with HasRun.
	Ran bool `json:"ran,omitempty"`
	// BeforeStart marks the action of a step that has only a compensation. The saga's caller has done
	// its work, and no command was sent. It is only for display, because an operator of 0.14.0 drops it.
	BeforeStart bool `json:"before_start,omitempty"`
}

// UnusableResult begins the Error of a call whose result cannot be stored in the data.
const UnusableResult = "the action succeeded, but its result cannot be used: "

// HasRun returns Ran, also for a call that says so only in its Error.
func (c Call) HasRun() bool { return c.Ran || strings.HasPrefix(c.Error, UnusableResult) }

// State returns the outcome for display, or "running" or "attention" if there is none.
func (c Call) State() string {
	switch {
	case c.Stuck:
		return string(NeedsAttention)
	case c.Outcome == "":
		return string(Running)
	}
	return string(c.Outcome)
}

// InFlight returns the call that awaits its reply, or nil.
func (s Step) InFlight() *Call {
	if n := len(s.Calls); n > 0 && s.Calls[n-1].Outcome == "" {
		return &s.Calls[n-1]
	}
	return nil
}

// Problem describes the first call or conflict that needs attention, or is empty.
func (s *Saga) Problem() string {
	for _, step := range s.Steps {
		if c := step.InFlight(); c != nil && c.Stuck {
			return fmt.Sprintf("step %s, %s: %s", step.Name, c.Op, c.Error)
		}
	}
	for _, c := range s.Conflicts {
		if !c.Resolved {
			return fmt.Sprintf("step %s: %s", c.Step, c.Problem)
		}
	}
	return ""
}

// Version returns the version in a Saga.Definition, such as "v1".
func Version(definition string) string {
	version, _, _ := strings.Cut(definition, "-")
	return version
}

// ReplyTopic is the topic of the coordinator for a version, such as "v1".
func ReplyTopic(name, version string) string { return "saga." + name + "." + version }
