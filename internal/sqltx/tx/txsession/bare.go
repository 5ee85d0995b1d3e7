package txsession

import (
	"context"
	"fmt"
	"sync/atomic"

	"github.com/capbus/gocap/internal/sqltx/database/dberror"
	"github.com/capbus/gocap/internal/sqltx/database/sqlkind"
	"github.com/capbus/gocap/storage"
)

// MySQL undoes a failed statement by itself. A repository's transaction that has a single write therefore needs no
// savepoint, unless it rolls back although that write has succeeded. The whole transaction is then repeated with savepoints.

var errBare = fmt.Errorf("%w: a gorm call has failed after its write, which had no savepoint", storage.ErrConflict)

// AllowBareWrites is for a MySQL transaction that its owner repeats after a conflict. It has no effect once
// needsSavepoints is set, which the session does if such a write has to be undone.
func (s *Session) AllowBareWrites(needsSavepoints *atomic.Bool) { s.needsSavepoints = needsSavepoints }

// ExpectLast says that the next statement of a savepoint will probably be followed by its commit.
func (c Scope) ExpectLast(ctx context.Context) {
	if c.sp == nil || c.sp.session.needsSavepoints == nil {
		return
	}
	_ = c.Exclusive(ctx, func(s *Session) error { // without a turn, the statement gets its savepoint
		c.sp.last = !s.needsSavepoints.Load()
		return nil
	})
}

// takesBareWrite reports whether a request runs without the savepoint sp, which may be nil.
func (sp *savepoint) takesBareWrite(r *request) bool {
	if sp == nil || !sp.last {
		return false
	}
	sp.last = false
	return sp.depth == 0 && sp.parent == nil && r.kind == sqlkind.Write && sqlkind.KeepsMySQLTx(r.text)
}

// noteBareWrite gets the error of that request.
func (sp *savepoint) noteBareWrite(err error) {
	_, _, undone := dberror.MySQL(err)
	sp.bare = sp.bare || !undone
}

func (sp *savepoint) failBare() {
	sp.session.needsSavepoints.Store(true)
	sp.session.fail(sp.tx, errBare)
}
