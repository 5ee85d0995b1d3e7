package gormstore

import (
	"context"
	"reflect"
	"sync"

	"github.com/capbus/gocap/storage"
)

// txLocks lets one Append at a time run in each transaction. Otherwise a call could
// report as a duplicate a row that another, failing call is about to delete.
type txLocks struct {
	held sync.Map // from a transaction to a channel that is closed on unlock
}

func (l *txLocks) lock(ctx context.Context, tx storage.Execer) (unlock func(), err error) {
	if !reflect.ValueOf(tx).Comparable() {
		return func() {}, nil // it has no identity to lock
	}
	released := make(chan struct{})
	for {
		other, taken := l.held.LoadOrStore(tx, released)
		if !taken {
			return func() {
				l.held.Delete(tx)
				close(released)
			}, nil
		}
		select {
		case <-other.(chan struct{}):
		case <-ctx.Done():
			return nil, ctx.Err()
		}
	}
}
