package mysqlsql

import (
	"context"

	"github.com/capbus/gocap/internal/ids"
	"github.com/capbus/gocap/storage"
	"github.com/capbus/gocap/storage/gormstore/internal/dialect"
)

// Above READ COMMITTED, MySQL locks the end of the table when it undoes an insert in an open
// transaction, which blocks every other publisher. MariaDB does not.
var _ dialect.DuplicateAvoider = (*mysql)(nil)

func (d *mysql) AvoidsDuplicates(ctx context.Context, tx storage.Execer) (bool, error) {
	if d.hasInTransaction.Load() == nil {
		if err := d.CheckTx(ctx, tx); err != nil {
			return false, err
		}
	}
	return !*d.hasInTransaction.Load(), nil
}

// placeholderTopic names the row with which InsertReserved reserves a seq.
const placeholderTopic = "gocap.placeholder"

// InsertReserved inserts and deletes a placeholder, and gives its seq to the first record. InnoDB
// then reuses the deleted entry. Undoing that removes nothing from the table, and so locks no gap.
// Unlike an UPDATE of the placeholder, this needs only the privileges of a publisher.
//
// The placeholder is finished and expired. If it stays after an error, it is purged and never sent.
func (d *mysql) InsertReserved(ctx context.Context, tx storage.Execer, recs []*storage.Record) (dialect.Query, error) {
	// A duplicate locks the gap before its id, so placeholders sort after the ids of messages.
	id, unique := storage.ID{0xff, 0xff}, ids.New()
	copy(id[2:], unique[:])
	inserted, err := dialect.SQL("INSERT INTO "+d.Tables().Published+" (id, version, name, status, added_at, updated_at, expires_at, size, headers, body)"+
		" VALUES (?, ?, ?, ?, 1, 1, 1, 0, '', '')", id[:], []byte(recs[0].Version), []byte(placeholderTopic), int64(storage.Succeeded)).Exec(ctx, tx)
	if err != nil {
		return dialect.Query{}, err
	}
	seq, err := inserted.LastInsertId()
	if err != nil {
		seq = 0 // the result is that of a TxBinder
	}
	deleted, err := d.deletePlaceholder(ctx, tx, id, seq)
	if err != nil && !d.IsDenied(err) { // a user without DELETE can still publish
		return dialect.Query{}, err
	}
	if deleted == 0 {
		seq = 0
	}
	return d.insertOutbox(recs, seq), nil
}

// deletePlaceholder prefers the seq, which a user may be denied. A search by id locks an entry of
// that index, and a page split extends such a lock to the gap before it.
func (d *mysql) deletePlaceholder(ctx context.Context, tx storage.Execer, id storage.ID, seq int64) (int64, error) {
	if seq != 0 {
		n, err := dialect.SQL("DELETE r FROM "+d.Tables().Published+" AS r"+mysqlBySeq+" WHERE seq = ? AND id = ?", seq, id[:]).Affected(ctx, tx)
		if number, _, _ := mysqlError(err); number != mysqlColumnDenied {
			return n, err
		}
	}
	return d.DeleteAppended([]storage.ID{id}).Affected(ctx, tx)
}

func (d *mysql) FindPublished(given []storage.ID) dialect.Query {
	return dialect.Query{Text: "SELECT id FROM " + d.Tables().Published + mysqlByID +
		" WHERE id IN (" + dialect.Placeholders(len(given)) + ") LIMIT 1 FOR SHARE NOWAIT", Args: dialect.IDArgs(given)}
}

// LockPublished selects into a variable, so that the count of affected rows is its answer.
func (d *mysql) LockPublished(ctx context.Context, tx storage.Execer, id storage.ID) (bool, error) {
	if err := d.CheckTx(ctx, tx); err != nil {
		return false, err
	}
	n, err := dialect.SQL("SELECT 1 INTO @gocap_found FROM "+d.Tables().Published+mysqlByID+" WHERE id = ? FOR SHARE", id[:]).Affected(ctx, tx)
	return n > 0, err
}
