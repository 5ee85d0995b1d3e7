package sqlitesql

import (
	"slices"

	"github.com/capbus/gocap/storage"
	"github.com/capbus/gocap/storage/gormstore/internal/dialect"
)

func (d *sqlite) Share(owner int64, ids []storage.ID) dialect.Query {
	args := paddedArgs(ids)
	return dialect.Query{Text: `UPDATE ` + d.received + ` SET owner = NULL, ` + sqliteTouch +
		` WHERE id IN (` + dialect.Placeholders(len(args)) + `) AND owner = ? AND expires_at IS NULL`, Args: append(args, owner)}
}

func (d *sqlite) Transfer(b storage.Box, from, to int64, ids []storage.ID) dialect.Query {
	args := paddedArgs(ids)
	text := `UPDATE ` + d.table(b) + ` SET owner = ?, takeovers = 0, ` + sqliteTouch +
		` WHERE id IN (` + dialect.Placeholders(len(args)) + `) AND owner = ? AND expires_at IS NULL`
	return dialect.Query{Text: text, Args: slices.Concat([]any{to}, args, []any{from})}
}

// Backlog selects its index with ORDER BY.
func (d *sqlite) Backlog(version string, q storage.BacklogQuery) dialect.Query {
	rows := `owner IS NULL AND due_at IS NOT NULL` + dialect.DueIndexFilter + ` ORDER BY due_at`
	if q.Keyed {
		rows = dialect.KeyIndexFilter + ` ORDER BY ordering_key`
	}
	return dialect.SQL(`SELECT count(*) FROM (SELECT 1 FROM `+d.received+` WHERE version = ? AND group_name = ? AND subscriber = ? AND `+
		rows+` LIMIT ?)`, version, q.Group, q.Subscriber, q.Limit)
}
