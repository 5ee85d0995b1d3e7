package ctxpool

import "database/sql"

// copiedResult is a sql.Result that needs no connection.
type copiedResult struct {
	id, rows       int64
	idErr, rowsErr error
}

func (r copiedResult) LastInsertId() (int64, error) { return r.id, r.idErr }
func (r copiedResult) RowsAffected() (int64, error) { return r.rows, r.rowsErr }

// copyResult reads a result while its real connection is still pinned. The result's methods lock that
// connection, whose next statement may wait for a transaction of the caller.
func copyResult(result sql.Result) (copied sql.Result) {
	defer func() {
		if recover() != nil { // database/sql wraps a driver's nil result, and its methods then panic
			copied = result
		}
	}()
	var r copiedResult
	r.id, r.idErr = result.LastInsertId()
	r.rows, r.rowsErr = result.RowsAffected()
	return r
}
