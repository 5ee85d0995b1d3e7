// Package sagamarker is the stored format of a participant's markers, which packages saga and operator share.
package sagamarker

import (
	"encoding/json"
	"time"

	"github.com/capbus/gocap/saga/sagastate"
	"github.com/capbus/gocap/storage"
)

const (
	// markerName cannot be the name of a saga.
	markerName = "#marker"
	// clockMargin keeps a marker after its commands have expired, for clocks that differ.
	clockMargin = 24 * time.Hour
)

// Key identifies the marker of a step in a run.
func Key(run, step string) storage.SagaKey {
	return storage.SagaKey{Name: markerName, ID: run + "/" + step}
}

// CommandHeader holds the Command of an encrypted message as JSON, because an operator cannot read its body.
const CommandHeader = "cap-saga-command"

// Command has the fields of a command that select its marker and are compared with it; see docs/wire-format.md.
type Command struct {
	Run     string       `json:"run"`
	Step    string       `json:"step"`
	Op      sagastate.Op `json:"op"`
	Retries int          `json:"retries,omitempty"`
}

// Marker is what a participant has done for one step of one run. It commits with the
// handler's work, and its row lock keeps the step's commands from overlapping.
type Marker struct {
	Action      sagastate.Outcome `json:"action"` // succeeded, or refused if it must never run
	Compensated bool              `json:"compensated,omitempty"`
	Confirmed   bool              `json:"confirmed,omitempty"`
	Result      json.RawMessage   `json:"result,omitempty"`
	Reason      string            `json:"reason,omitempty"`
	RefusedIn   string            `json:"refused_in,omitempty"` // the id of the message that got the refusal
	ValidUntil  time.Time         `json:"valid_until"`
	// Failed holds the retries of the last command of each operation that failed
	// permanently. Only a command with more may run.
	Failed map[sagastate.Op]int `json:"failed,omitempty"`
	// Ran lists the operations whose handlers have run, as opposed to those that were
	// resolved or had nothing to do.
	Ran []sagastate.Op `json:"ran,omitempty"`
}

// Done reports whether no command of an operation has anything left to do.
func (m Marker) Done(op sagastate.Op) bool {
	switch op {
	case sagastate.Compensate:
		return m.Compensated
	case sagastate.Confirm:
		return m.Confirmed
	}
	return m.Action != ""
}

// Halts reports whether a command has failed permanently, and must not run until its saga sends another.
func (m Marker) Halts(c Command) bool {
	retries, failed := m.Failed[c.Op]
	return failed && c.Retries <= retries && !m.Done(c.Op)
}

// Record keeps a marker without a limit while its saga waits for an operator to repair a
// failed command.
func (m Marker) Record(key storage.SagaKey) (storage.SagaRecord, error) {
	content, err := json.Marshal(m)
	record := storage.SagaRecord{SagaKey: key, Content: content, Keep: max(time.Until(m.ValidUntil.Add(clockMargin)), clockMargin)}
	for op := range m.Failed {
		if !m.Done(op) {
			record.Keep = 0
		}
	}
	return record, err
}
