package mysqlsql

import (
	"context"
	"database/sql"

	"github.com/capbus/gocap/storage"
	"github.com/capbus/gocap/storage/gormstore/internal/dialect"
)

// MessageScopes takes a round trip for each of the first scopes, because that never depends on the table's statistics.
// If there are more, it leaves the skipping to the server, which reads the whole index instead if its statistics are out of date.
func (d *mysql) MessageScopes(ctx context.Context, db dialect.Querier, messageID string, most int) (scopes []dialect.MessageScope, tooMany bool, err error) {
	const scope = "version, group_name, subscriber, name"
	from := " FROM " + d.table(storage.Inbox) + mysqlByMessage + " WHERE "
	var at dialect.MessageScope
	add := func(rows *sql.Rows) error {
		err := rows.Scan(&at.Version, &at.Group, &at.Subscriber, &at.Topic)
		scopes = append(scopes, at)
		return err
	}
	for known := range dialect.MaxScannedQueues + 1 {
		behind, args := rowAfter([]string{"version", "group_name", "subscriber", "name"}, byteArgs([]string{at.Version, at.Group, at.Subscriber, at.Topic}))
		err = dialect.SQL("SELECT "+scope+from+behind+" ORDER BY "+scope+" LIMIT 1", args...).Each(ctx, db, add)
		if err != nil || len(scopes) == known {
			return scopes, false, err
		}
	}
	if most <= dialect.MaxScannedQueues {
		return nil, true, nil
	}
	scopes = nil
	err = dialect.SQL("SELECT DISTINCT "+scope+from+"message_id = ?", []byte(messageID)).Each(ctx, db, add)
	return scopes, false, err
}
