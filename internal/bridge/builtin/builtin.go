// Package builtin holds what the library's own storages do for the bus, sagas and the command line
// beyond the public contract.
package builtin

import (
	"context"

	"github.com/capbus/gocap/internal/bridge/hidden"
	"github.com/capbus/gocap/internal/bridge/sagabatch"
	"github.com/capbus/gocap/storage"
)

// Field hides the Extras in a storage.
type Field = hidden.Field[Extras]

// Extras has a nil function for whatever a storage does not need.
type Extras struct {
	// ExplainCancel returns the current Status and DueIn of a row that CancelDelayed has not deleted in tx,
	// or nil if there is no row. It is for a storage whose transactions each hold a connection of a pool.
	ExplainCancel func(ctx context.Context, tx any, id storage.ID) (*storage.Row, error)

	// TxAborter returns a function after which tx cannot commit, or nil if it does not know the type.
	// It is for transactions that lack a usual Rollback method.
	TxAborter func(tx any) func(context.Context)

	// CarryTx returns a context whose statements run in tx, which Bind has accepted. With nil, they run in none.
	// It is for a driver that takes the transaction from the context of each statement.
	CarryTx func(ctx context.Context, tx any) context.Context

	// SagaBatches returns nil if outer is not the storage itself. A type that embeds the storage
	// inherits its Extras, but may change the contents that it stores.
	SagaBatches func(outer storage.SagaStore) sagabatch.Store

	// Import, MissingGrants and TableSizes are for the command line. The methods of gormstore.Store
	// that implement them describe them.
	Import        func(ctx context.Context, m storage.Member, recs []*storage.Record, outcomes []storage.Outcome) ([]*storage.Record, error)
	MissingGrants func(ctx context.Context) ([]Grant, error)
	TableSizes    func(ctx context.Context) ([]TableSize, error)
}

// Grant is a set of privileges on a table.
type Grant struct {
	Table      string   // quoted, with its schema if one is configured
	Privileges []string // SELECT, INSERT, UPDATE or DELETE
}

// TableSize is the disk space of a table with its indexes.
type TableSize struct {
	Table string // with its prefix, unquoted
	Bytes int64
}

// Of returns the Extras of a storage, or of the one that it wraps.
func Of(s storage.Storage) Extras {
	if owner, ok := storage.As[hidden.Owner[Extras]](s); ok {
		return *hidden.Of(owner)
	}
	return Extras{}
}

// SagaBatches returns the batches of s, or nil.
func SagaBatches(s storage.SagaStore) sagabatch.Store {
	if owner, ok := s.(hidden.Owner[Extras]); ok {
		return hidden.Of(owner).SagaBatches(s)
	}
	return nil
}
