package gormtracker

import (
	"context"
	"errors"
	"reflect"
	"slices"
	"sync"

	"gorm.io/gorm"

	"github.com/capbus/gocap/internal/bridge/handlercall"
)

var errOverlap = errors.New("gormtracker: the transaction was rolled back, because a Once failed while another call was using it")

// txCall is a call that writes in a transaction of the caller. Rolling back to a
// savepoint undoes every later statement of the transaction, including those of a
// concurrent call that has already returned nil. So calls record whether they overlapped.
type txCall struct {
	tx         gorm.ConnPool
	overlapped bool // guarded by txCalls

	key       tableKey
	batch     handlercall.Scope // set in the middleware of a batch
	duplicate bool              // an earlier message of the batch has the key
}

// tableKey identifies a key among the tables of a database.
type tableKey struct{ table, hash string }

// txCalls holds the calls in progress.
var txCalls = struct { //nolint:gochecknoglobals // different trackers may share a transaction
	sync.Mutex

	byTx map[gorm.ConnPool][]*txCall
}{byTx: map[gorm.ConnPool][]*txCall{}}

// beginCall registers a call on c. It does not overlap the calls of Once that enclose it,
// which in a batch include those for the earlier messages.
func beginCall(ctx context.Context, c gorm.ConnPool, key tableKey) *txCall {
	if _, isTx := c.(gorm.TxCommitter); !isTx || !reflect.ValueOf(c).Comparable() {
		return &txCall{}
	}
	var enclosing []*txCall
	for r := runningIn(ctx); r != nil; r = r.outer {
		enclosing = append(enclosing, r.call)
	}
	call := &txCall{tx: c, key: key}
	if scope := handlercall.From(ctx); scope.InBatch() {
		call.batch = scope
	}
	txCalls.Lock()
	defer txCalls.Unlock()
	for _, other := range txCalls.byTx[c] {
		if call.batch != nil && other.batch != nil && call.batch != other.batch {
			call.duplicate = call.duplicate || other.key == key
		} else if !slices.Contains(enclosing, other) {
			call.overlapped = true
			other.overlapped = true
		}
	}
	txCalls.byTx[c] = append(txCalls.byTx[c], call)
	return call
}

// end unregisters the call and reports whether it overlapped another.
func (c *txCall) end() bool {
	txCalls.Lock()
	defer txCalls.Unlock()
	if rest := slices.DeleteFunc(txCalls.byTx[c.tx], func(other *txCall) bool { return other == c }); len(rest) > 0 {
		txCalls.byTx[c.tx] = rest
	} else {
		delete(txCalls.byTx, c.tx)
	}
	return c.overlapped
}
