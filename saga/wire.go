package saga

import (
	"encoding/json"
	"errors"
	"fmt"
	"reflect"
	"regexp"
	"slices"
	"time"

	"github.com/capbus/gocap/cap"
	"github.com/capbus/gocap/internal/message/msgtype"
	"github.com/capbus/gocap/internal/message/wire"
	"github.com/capbus/gocap/saga/sagastate"
	"github.com/capbus/gocap/transport"
)

// The messages are specified in docs/wire-format.md.

const (
	// opResolve makes a participant record an operation as done without running it.
	opResolve sagastate.Op = "resolve"
	// opAttention is the coordinator's message to itself that calls OnAttention.
	opAttention sagastate.Op = "attention"
	// opSignal carries the payload of Definition.Signal as its result.
	opSignal sagastate.Op = "signal"
)

// Info identifies a command, and the reply to it.
type Info struct {
	Saga string       `json:"saga"`
	ID   string       `json:"id"` // the business id
	Run  string       `json:"run"`
	Step string       `json:"step"`
	Op   sagastate.Op `json:"op"`
}

type command struct {
	Info

	ReplyTo         string          `json:"reply_to"`
	ValidUntil      time.Time       `json:"valid_until"`
	Deadline        time.Time       `json:"deadline,omitzero"`
	Retries         int             `json:"retries,omitempty"`
	MustSucceed     bool            `json:"must_succeed,omitempty"`
	ActionSucceeded bool            `json:"action_succeeded,omitempty"`
	Always          bool            `json:"always,omitempty"`
	ActionResult    json.RawMessage `json:"action_result,omitempty"`
	Resolves        sagastate.Op    `json:"resolves,omitempty"`
	Payload         json.RawMessage `json:"payload,omitempty"`

	payloadType reflect.Type // only its sender knows it
}

// message returns the command with a header that identifies the type of its payload.
func (c command) message() (wire.Raw, error) {
	body, err := transport.JSON.Encode(c)
	return wire.Raw{Body: body, Type: msgtype.Name(reflect.TypeOf(c)), Package: payloadDigest(c.payloadType)}, err
}

// payloadDigest is the header msgtype.HeaderPackage of a command. That of a list also covers the type's name.
func payloadDigest(t reflect.Type) string {
	if t == nil {
		return ""
	}
	return msgtype.Package(reflect.SliceOf(t))
}

// operation returns the operation that the command runs or resolves.
func (c command) operation() sagastate.Op {
	if c.Op == opResolve {
		return c.Resolves
	}
	return c.Op
}

// expired reports that the marker of an earlier run of the command could be gone.
func (c command) expired() bool { return time.Now().After(c.ValidUntil) }

// mustSucceed reports whether the saga needs attention if the command fails.
func (c command) mustSucceed() bool { return c.Op != sagastate.Action || c.MustSucceed }

var ownReplyTopic = regexp.MustCompile(`^saga\.([\w-]+)\.v\d+$`)

func (c command) checkReplyTopic(allowed []string) error {
	own := ownReplyTopic.FindStringSubmatch(c.ReplyTo)
	if own != nil && own[1] == c.Saga || slices.ContainsFunc(allowed, func(pattern string) bool { return transport.Match(pattern, c.ReplyTo) }) {
		return nil
	}
	return fmt.Errorf("saga: the command requests a reply on %q, which Options.AllowedReplyTopics does not allow; "+
		"to allow it, add the topic and retry the saga", c.ReplyTo)
}

func isStepOp(op sagastate.Op) bool {
	return slices.Contains([]sagastate.Op{sagastate.Action, sagastate.Cancel, sagastate.Compensate, sagastate.Confirm}, op)
}

func (c command) validate() error {
	if !validName.MatchString(c.Run) || !validName.MatchString(c.Step) || c.ValidUntil.IsZero() || transport.CheckTopic(c.ReplyTo) != nil {
		return errors.New("saga: the message is not a command: it needs run, step, reply_to and valid_until")
	}
	if !isStepOp(c.operation()) {
		return fmt.Errorf("saga: unknown op %.40q", c.operation())
	}
	return nil
}

type reply struct {
	Info

	Outcome sagastate.Outcome `json:"outcome,omitempty"`
	Result  json.RawMessage   `json:"result,omitempty"`
	Reason  string            `json:"reason,omitempty"`
	Retries int               `json:"retries,omitempty"` // of the command that it answers
	// MayHaveRun marks the failure of a command whose marker could have expired.
	MayHaveRun bool `json:"may_have_run,omitempty"`
	// AlreadyRan marks the answer to a resolve that came after the handler had run.
	AlreadyRan bool `json:"already_ran,omitempty"`
}

func (r reply) validate() error {
	if r.ID == "" || r.Run == "" || r.Step == "" || !isStepOp(r.Op) {
		return errors.New("saga: the message is not a reply: it needs the id, run, step and op of its command")
	}
	if r.Outcome != sagastate.Succeeded && r.Outcome != sagastate.Refused && r.Outcome != sagastate.Failed {
		return fmt.Errorf("saga: the reply has the outcome %.40q instead of succeeded, refused or failed", r.Outcome)
	}
	return nil
}

// publishOptions returns the options of every message of a run.
func publishOptions(run string, headers map[string]string) []cap.PublishOption {
	opts := []cap.PublishOption{cap.WithCodec(transport.JSON), cap.WithHeader(transport.HeaderCorrelationID, run)}
	for name, value := range headers {
		opts = append(opts, cap.WithHeader(name, value))
	}
	return opts
}

func traceHeaders(headers map[string]string) map[string]string {
	trace := map[string]string{}
	for _, name := range []string{"traceparent", "tracestate"} {
		if value := headers[name]; value != "" {
			trace[name] = value
		}
	}
	return trace
}
