package sqlitesql

import (
	"strings"

	"github.com/capbus/gocap/internal/sqltx/database/dberror"
)

// Result codes of SQLite, https://www.sqlite.org/rescode.html; the low byte is
// the primary code.
const (
	sqliteGeneric    = 1
	sqliteBusy       = 5
	sqliteLocked     = 6
	sqliteTooBig     = 18
	sqliteConstraint = 19
	sqliteMismatch   = 20
)

func (d *sqlite) IsTransient(err error) bool {
	code, ok := dberror.SQLite(err)
	return ok && (code == sqliteBusy || code == sqliteLocked)
}

func (d *sqlite) IsBadData(err error) bool {
	code, ok := dberror.SQLite(err)
	return ok && (code == sqliteTooBig || code == sqliteConstraint || code == sqliteMismatch)
}

// IsDuplicate: the inserts skip what is there.
func (d *sqlite) IsDuplicate(error) bool { return false }

func (d *sqlite) IsServerError(err error) bool {
	_, ok := dberror.SQLite(err)
	return ok
}

// IsTxEnded: a statement that needs a transaction, such as ROLLBACK or RELEASE, says
// so with the generic code.
func (d *sqlite) IsTxEnded(err error) bool {
	code, ok := dberror.SQLite(err)
	return ok && code == sqliteGeneric
}

// IsMissingTable: there is no code of its own for it.
func (d *sqlite) IsMissingTable(err error) bool {
	code, ok := dberror.SQLite(err)
	return ok && code == sqliteGeneric && strings.Contains(err.Error(), "no such table: ")
}

func (d *sqlite) IsDenied(error) bool { return false }

// IsConflict is false, because a transaction of the store holds the write lock from its start.
func (d *sqlite) IsConflict(error) bool { return false }
