package sqlqueue

import (
	"context"
	"database/sql"
	"fmt"
)

// A sequence can fall behind its table, for example after a switch to a logical
// replica. A new row then either collides with an existing one or sorts before it.
// Inserts turn the second case into a NOT NULL violation, so both are errors.
const (
	uniqueViolation  = "23505"
	notNullViolation = "23502"
)

// withSequence runs an insert that draws from the sequence of a column. If the error
// suggests that the sequence is behind, it advances the sequence and retries once.
func (p *postgres) withSequence(ctx context.Context, table, column string, insert func() error) error {
	err := insert()
	if code := p.cfg.Driver.Code(err); code != uniqueViolation && code != notNullViolation {
		return err
	}
	sequence := `pg_catalog.pg_get_serial_sequence(` + postgresLiteral(table) + `, '` + column + `')`
	advance := `SELECT pg_catalog.setval(` + sequence + `, max(` + column + `)) FROM ` + table
	var advanced int64
	failure := p.inTx(ctx, func(ctx context.Context, tx *sql.Tx) error {
		// Without the lock, setval could undo the nextval of a concurrent insert.
		if _, err := tx.ExecContext(ctx, postgresLockTimeout+`; LOCK TABLE `+table+` IN SHARE ROW EXCLUSIVE MODE`); err != nil {
			return err
		}
		res, err := tx.ExecContext(ctx, advance+` HAVING pg_catalog.nextval(`+sequence+`) <= max(`+column+`)`)
		if err == nil {
			advanced, err = res.RowsAffected()
		}
		return err
	})
	if failure != nil {
		return fmt.Errorf("%w; the sequence of %s may be behind its rows, and advancing it failed: %w; run as the table's owner: %s",
			err, table, failure, advance)
	}
	if advanced > 0 {
		p.cfg.Logger.WarnContext(ctx, "sequence was behind its table and has been advanced", "transport", "sqlqueue", "table", table)
	}
	return insert()
}
