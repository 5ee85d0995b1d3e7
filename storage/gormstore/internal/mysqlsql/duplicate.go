package mysqlsql

import (
	"context"
	"encoding/binary"
	"math"
	"math/rand/v2"

	"github.com/capbus/gocap/internal/message/ids"
	"github.com/capbus/gocap/internal/sqltx/database/dberror"
	"github.com/capbus/gocap/storage"
	"github.com/capbus/gocap/storage/gormstore/internal/dialect"
)

// Above READ COMMITTED, MySQL locks the end of the table when it undoes an insert in an open
// transaction, which blocks every other publisher. MariaDB does not.
var _ dialect.DuplicateAvoider = (*mysql)(nil)

func (d *mysql) AvoidsDuplicates(ctx context.Context, tx storage.Execer) (bool, error) {
	if !d.prober.KnowsServer() {
		if err := d.CheckTx(ctx, tx); err != nil {
			return false, err
		}
	}
	return !d.prober.IsMariaDB(), nil
}

// placeholderTopic names the rows of leavePlaceholder.
const placeholderTopic = "gocap.placeholder"

// InsertAfterPlaceholder inserts and deletes a placeholder, and gives its seq to the first record. InnoDB
// then reuses the deleted entry. Undoing that removes nothing from the table, and so locks no gap.
// Unlike an UPDATE of the placeholder, this needs only the privileges of a publisher.
func (d *mysql) InsertAfterPlaceholder(ctx context.Context, tx storage.Execer, recs []*storage.Record) (dialect.Query, error) {
	// A duplicate locks the gap before its id, so placeholders sort after the ids of messages.
	id, unique := storage.ID{0xff, 0xff}, ids.New()
	copy(id[2:], unique[:])
	seq, err := d.leavePlaceholder(ctx, tx, id, recs[0].Version)
	return d.insertOutbox(recs, seq), err
}

// reuseSpread is how far after a reused id its placeholder may sort.
const reuseSpread = 1 << 32

// PrepareReuse leaves a placeholder just after the id. When InnoDB finds a deleted entry in a unique
// index, it locks the next entry and the gap before that, at every isolation level. Without the
// placeholder, these would be another message, or the end of the index, where all new ids go.
func (d *mysql) PrepareReuse(ctx context.Context, tx storage.Execer, rec *storage.Record) error {
	id := rec.ID
	low := binary.BigEndian.Uint64(id[8:])
	if low > math.MaxUint64-reuseSpread {
		return nil
	}
	binary.BigEndian.PutUint64(id[8:], low+1+rand.Uint64N(reuseSpread)) //nolint:gosec // it must only differ from earlier placeholders
	if _, err := d.leavePlaceholder(ctx, tx, id, rec.Version); err != nil && !d.IsDuplicate(err) {
		return err
	}
	return nil
}

// leavePlaceholder inserts and deletes a row, whose index entries stay until tx has ended. It returns
// the seq if that can be reused, or 0.
//
// The placeholder is finished and expired. If it stays after an error, it is purged and never sent.
func (d *mysql) leavePlaceholder(ctx context.Context, tx storage.Execer, id storage.ID, version string) (int64, error) {
	// Without autocommit, the insert would begin a new transaction, and hide the end of the old one from CheckTx.
	if !d.prober.ReportsAutocommit(ctx, tx) {
		if err := d.CheckTx(ctx, tx); err != nil {
			return 0, err
		}
	}
	inserted, err := dialect.SQL("INSERT INTO "+d.Tables().Published+" (id, version, name, status, added_at, updated_at, expires_at, size, headers, body)"+
		" VALUES (?, ?, ?, ?, 1, 1, 1, 0, '', '')", id[:], []byte(version), []byte(placeholderTopic), int64(storage.Succeeded)).Exec(ctx, tx)
	if err != nil {
		return 0, err
	}
	seq, err := inserted.LastInsertId()
	if err != nil {
		seq = 0 // the result is that of a TxBinder
	}
	deleted, err := d.deletePlaceholder(ctx, tx, id, seq)
	if err != nil && !d.IsDenied(err) { // a user without DELETE can still publish
		return 0, err
	}
	if deleted == 0 {
		seq = 0
	}
	return seq, nil
}

// deletePlaceholder prefers the seq, which a user may be denied. A search by id locks an entry of
// that index, and a page split extends such a lock to the gap before it.
func (d *mysql) deletePlaceholder(ctx context.Context, tx storage.Execer, id storage.ID, seq int64) (int64, error) {
	if seq != 0 {
		n, err := dialect.SQL("DELETE r FROM "+d.Tables().Published+" AS r"+mysqlBySeq+" WHERE seq = ? AND id = ?", seq, id[:]).Affected(ctx, tx)
		if number, _, _ := dberror.MySQL(err); number != mysqlColumnDenied {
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

// HasPublished does not lock the row, which would keep the dispatcher from recording its outcome.
func (d *mysql) HasPublished(ctx context.Context, db storage.Execer, b dialect.Builder, where string) (bool, error) {
	n, err := b.Query("SELECT 1 INTO @gocap_found FROM "+b.From(dialect.ByID)+" WHERE "+where+" LIMIT 1").Affected(ctx, db)
	if err != nil && d.IsDenied(err) {
		return false, dialect.ErrUnreadable
	}
	return n > 0, err
}
