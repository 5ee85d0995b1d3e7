package sagastore

import (
	"context"
	"encoding/json"
	"fmt"
	"slices"

	"github.com/capbus/gocap/saga/sagastate"
	"github.com/capbus/gocap/storage"
)

// Definition is what a coordinator stores of its definition, for processes that lack it.
type Definition struct {
	Identity string      `json:"identity"` // sagastate.Saga.Definition
	Steps    string      `json:"steps"`    // their names, topics and options
	Fields   []string    `json:"fields"`   // the path and kind of each value in the data
	Abort    []AbortRule `json:"abort"`    // by step
}

// Continues reports whether a coordinator of d can drive the sagas of other: the two are
// equal, or d only adds fields to the data.
func (d Definition) Continues(other Definition) bool {
	lacks := func(field string) bool { return !slices.Contains(d.Fields, field) }
	return other.Identity != "" && d.Steps == other.Steps && !slices.ContainsFunc(other.Fields, lacks)
}

// Definitions are those of one name and version, in the order of their coordinators' last
// starts. The list can be empty although a coordinator has run.
type Definitions []Definition

// Find returns the definition with an identity, or the zero value.
func (all Definitions) Find(identity string) Definition {
	for _, d := range all {
		if d.Identity == identity {
			return d
		}
	}
	return Definition{}
}

// definitionsKey has a name that no saga can have.
func definitionsKey(name, version string) storage.SagaKey {
	return storage.SagaKey{Name: "#definitions", ID: name + "/" + version}
}

func decodeDefinitions(content []byte) (all Definitions, err error) {
	if content != nil {
		if err = json.Unmarshal(content, &all); err != nil {
			err = fmt.Errorf("the stored definitions of a saga are damaged: %w", err)
		}
	}
	return all, err
}

// Definitions returns the stored definitions of a name and version.
func (s Store) Definitions(ctx context.Context, name, version string) (Definitions, error) {
	found, err := s.Sagas(ctx, storage.SagaQuery{SagaKey: definitionsKey(name, version), Limit: 1})
	if err != nil || len(found) == 0 {
		return nil, err
	}
	return decodeDefinitions(found[0])
}

func (s Store) lockDefinitions(ctx context.Context, tx storage.Tx, name, version string) (Definitions, error) {
	content, err := s.LockSaga(ctx, tx, definitionsKey(name, version))
	if err != nil {
		return nil, err
	}
	return decodeDefinitions(content)
}

// Register stores d as the definition of its version that has started last. inTx runs a
// function in a transaction of its own.
func (s Store) Register(ctx context.Context, inTx func(context.Context, func(context.Context, storage.Tx) error) error, name string, d Definition) error {
	record := storage.SagaRecord{SagaKey: definitionsKey(name, sagastate.Version(d.Identity)), Content: []byte("[]")}
	// On MySQL, two transactions that find the key and then lock it would deadlock.
	err := inTx(ctx, func(ctx context.Context, tx storage.Tx) error {
		_, err := s.InsertSaga(ctx, tx.Value(), record)
		return err
	})
	if err != nil {
		return err
	}
	return inTx(ctx, func(ctx context.Context, tx storage.Tx) error {
		all, err := s.lockDefinitions(ctx, tx, name, sagastate.Version(d.Identity))
		if err != nil {
			return err
		}
		all = slices.DeleteFunc(all, func(other Definition) bool { return other.Identity == d.Identity })
		if record.Content, err = json.Marshal(append(all, d)); err != nil {
			return err
		}
		return s.UpdateSaga(ctx, tx, record)
	})
}
