package mysqlsql

import "github.com/capbus/gocap/storage/gormstore/internal/dialect"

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
		Table: table, ForUpdate: " FOR UPDATE", NoWait: " NOWAIT", DeleteLimit: true, InTx: d.inTransaction,
		Create: func() string { return "CREATE TABLE IF NOT EXISTS " + table + sagaColumns },
		IsDuplicate: func(err error) bool {
			number, _, _ := mysqlError(err)
			return number == mysqlDuplicate || number == mysqlDuplicateNamed
		},
	}
}
