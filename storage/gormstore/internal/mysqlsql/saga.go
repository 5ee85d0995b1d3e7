package mysqlsql

import (
	"strings"

	"github.com/capbus/gocap/internal/sqltx/database/dberror"
	"github.com/capbus/gocap/storage"
	"github.com/capbus/gocap/storage/gormstore/internal/dialect"
)

const sagaColumns = ` (
  name       VARBINARY(100) NOT NULL,
  id         VARBINARY(255) NOT NULL,
  run        VARBINARY(40)  NULL,
  definition VARBINARY(40)  NULL,
  status     VARBINARY(40)  NULL,
  due_micros BIGINT         NULL,
  expires_at BIGINT         NULL,
  content    LONGBLOB       NOT NULL,
  PRIMARY KEY (name, id),
  KEY by_status (status, run),
  KEY by_due (due_micros),
  KEY by_expiry (expires_at)
) ENGINE=InnoDB ROW_FORMAT=DYNAMIC;
`

func (d *mysql) Sagas() dialect.SagaSyntax {
	table := d.Tables().Sagas
	return dialect.SagaSyntax{
		Table: table, ForUpdate: " FOR UPDATE", NoWait: " NOWAIT", ForShare: " LOCK IN SHARE MODE",
		DeleteLimit: true, StatusRange: true, Guard: d.inTransaction,
		Create: func() string { return "CREATE TABLE IF NOT EXISTS " + table + sagaColumns },
		IsDuplicate: func(err error) bool {
			number, _, _ := dberror.MySQL(err)
			return number == mysqlDuplicate || number == mysqlDuplicateNamed
		},
	}
}

var _ dialect.SagaBatcher = (*mysql)(nil)

// LockSagas looks up each whole key in turn. With IN, the server may read and lock all sagas of the name.
func (d *mysql) LockSagas(name string, ids []string, noWait bool) dialect.Query {
	syntax := d.Sagas()
	lock := "SELECT id, content FROM " + syntax.Table + " WHERE name = ? AND id = ?" + syntax.ForUpdate
	if noWait {
		lock += syntax.NoWait
	}
	args := make([]any, 0, 2*len(ids))
	for _, id := range ids {
		args = append(args, []byte(name), []byte(id))
	}
	return dialect.Query{Text: "(" + lock + strings.Repeat(") UNION ALL ("+lock, len(ids)-1) + ")", Args: args}
}

// UpdateSagas never inserts, because the rows are locked. A duplicate primary key locks no gap.
func (d *mysql) UpdateSagas(records []storage.SagaRecord) dialect.Query {
	syntax := d.Sagas()
	syntax.OnConflict = " ON DUPLICATE KEY UPDATE status = VALUES(status), due_micros = VALUES(due_micros), expires_at = VALUES(expires_at), content = VALUES(content)"
	return dialect.SagaSQL{Builder: d.Builder(storage.Outbox), Syntax: syntax}.Insert(records...)
}
