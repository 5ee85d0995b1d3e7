package mysqlsql

import (
	"github.com/capbus/gocap/storage"
	"github.com/capbus/gocap/storage/gormstore/internal/dialect"
)

func (d *mysql) Share(owner int64, ids []storage.ID) dialect.Query {
	where, args := d.unfinished(dialect.Completion{Owner: owner}, ids)
	return dialect.Query{Text: "UPDATE " + d.Tables().Received + mysqlByID + " SET owner = NULL, " + mysqlTouch + where, Args: args}
}

func (d *mysql) Transfer(b storage.Box, from, to int64, ids []storage.ID) dialect.Query {
	where, args := d.unfinished(dialect.Completion{Owner: from}, ids)
	return dialect.Query{Text: "UPDATE " + d.table(b) + mysqlByID + " SET owner = ?, takeovers = 0, " + mysqlTouch + where, Args: append([]any{to}, args...)}
}

func (d *mysql) Backlog(version string, q storage.BacklogQuery) dialect.Query {
	queue, args := d.keyQueue(storage.Inbox, version, q.Group, q.Subscriber)
	rows := mysqlByDue + " WHERE free_owner = 0 AND "
	if q.Keyed {
		rows = mysqlByKey + " WHERE open_key > '' AND "
	}
	return dialect.Query{Text: "SELECT COUNT(*) FROM (SELECT 1 FROM " + d.Tables().Received + rows + queue + " LIMIT ?) AS r", Args: append(args, q.Limit)}
}
