package storage

import (
	"context"
	"errors"
	"time"
)

// ErrNoSagas means that a storage does not implement SagaStore, or lacks its table.
var ErrNoSagas = errors.New("the storage has no saga table")

// SagaStore is optional on a Storage. It keeps the state of sagas and the markers of
// their participants. Only a bus with sagas calls it.
type SagaStore interface {
	// MigrateSagas creates the table if it is missing. Concurrent calls are safe.
	MigrateSagas(ctx context.Context) error
	// InsertSaga inserts a record in a transaction that Bind accepts. If the key exists, it
	// returns false and leaves the transaction usable. It waits for another transaction
	// that has inserted the key.
	InsertSaga(ctx context.Context, tx any, r SagaRecord) (inserted bool, err error)
	// LockSaga returns the latest content of a record, or nil if there is none, and
	// blocks other calls for the record until tx ends.
	LockSaga(ctx context.Context, tx Tx, key SagaKey) (content []byte, err error)
	// UpdateSaga replaces Status, Content, Due and Keep of a record that tx has locked or
	// inserted.
	UpdateSaga(ctx context.Context, tx Tx, r SagaRecord) error
	// Sagas returns the contents of committed records, in descending order of Run.
	Sagas(ctx context.Context, q SagaQuery) (contents [][]byte, err error)
	// SagaDefinitions returns the distinct definitions of the records with a name and status.
	SagaDefinitions(ctx context.Context, name, status string) ([]string, error)
	// PurgeSagas deletes up to limit records whose Keep has passed, and returns their number.
	PurgeSagas(ctx context.Context, limit int) (int, error)
}

// SagaKey identifies a SagaRecord. Its parts are compared as bytes.
type SagaKey struct {
	Name string // at most 100 bytes
	ID   string // at most 255 bytes
}

// SagaRecord is a saga, or a participant's marker. A marker has no Run, Definition,
// Status or Due.
type SagaRecord struct {
	SagaKey

	Run, Definition, Status string        // at most 40 bytes each
	Content                 []byte        // never empty
	Due                     time.Time     // zero if there is no deadline
	Keep                    time.Duration // from now, by the database's clock; 0 keeps it forever
}

// SagaQuery selects the records that match every field that is set. It includes the whole
// key, Status or DueBy, and a storage should have an index for each of these.
type SagaQuery struct {
	SagaKey

	Definition, Status string
	DueBy              time.Time
	BeforeRun          string
	Limit              int // at least 1

	// Confirmed asks for a result that a failover cannot undo, which may wait for a standby. It selects nothing.
	// A storage ignores it if all its reads are such.
	Confirmed bool
}
