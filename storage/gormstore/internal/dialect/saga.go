package dialect

import (
	"database/sql"
	"strings"

	"github.com/capbus/gocap/storage"
)

// SagaSyntax is what differs between databases in the statements of storage.SagaStore.
type SagaSyntax struct {
	Table       string
	Create      func() string
	OnConflict  string // makes an INSERT skip an existing key
	ForUpdate   string
	NoWait      string // follows ForUpdate; set if inserting a duplicate locks the existing record
	ForShare    string // set if only a locking read sees a record that is newer than the snapshot, as an INSERT does
	PreferIndex string // a condition that keeps a cached plan from scanning the table
	DeleteLimit bool   // DELETE takes a LIMIT
	// StatusRange makes a later page select its status as a range. Given an equality, MariaDB can
	// ignore the page's start, and read all newer sagas of the status.
	StatusRange bool

	// The functions may be nil.
	IsDuplicate func(error) bool            // where there is no OnConflict
	Guard       func(value string) string   // wraps a value of each write
	ByKey       func(Builder, string) Query // Builder.Query for a plan that may be cached
}

// SagaBatcher is optional on a dialect. It makes the statements of sagabatch.Store.
type SagaBatcher interface {
	// LockSagas selects id and content. noWait applies if SagaSyntax.NoWait is set.
	LockSagas(name string, ids []string, noWait bool) Query
	UpdateSagas(records []storage.SagaRecord) Query
}

// SagaSize estimates the bytes that a record adds to a statement.
func SagaSize(r storage.SagaRecord) int { return rowOverhead + len(r.Content) }

// SagaSchema returns SagaSyntax.Create, with placeholders, for databases with partial
// indexes. due_micros is by the coordinator's clock.
func SagaSchema(table, bytes, timestamp string) string {
	return strings.NewReplacer("{table}", table, "{bytes}", bytes, "{timestamp}", timestamp).Replace(`CREATE TABLE IF NOT EXISTS {table} (
  name       {bytes} NOT NULL,
  id         {bytes} NOT NULL,
  run        {bytes},
  definition {bytes},
  status     {bytes},
  due_micros bigint,
  expires_at {timestamp},
  content    {bytes} NOT NULL,
  PRIMARY KEY (name, id)
);
CREATE INDEX IF NOT EXISTS "{prefix}sagas_status" ON {table} (status, run) WHERE status IS NOT NULL;
CREATE INDEX IF NOT EXISTS "{prefix}sagas_due" ON {table} (due_micros) WHERE due_micros IS NOT NULL;
CREATE INDEX IF NOT EXISTS "{prefix}sagas_expiry" ON {table} (expires_at) WHERE expires_at IS NOT NULL;
`)
}

// SagaSQL makes one statement of storage.SagaStore, for every dialect.
type SagaSQL struct {
	Builder

	Syntax SagaSyntax
}

func (s SagaSQL) bytes(value string) string {
	if value == "" {
		return `NULL`
	}
	return s.Add([]byte(value), "bytea")
}

func (s SagaSQL) whereKey(k storage.SagaKey) string {
	return ` WHERE name = ` + s.bytes(k.Name) + ` AND id = ` + s.bytes(k.ID) + s.Syntax.PreferIndex
}

func (s SagaSQL) due(r storage.SagaRecord) string {
	return s.Add(sql.NullInt64{Int64: r.Due.UnixMicro(), Valid: !r.Due.IsZero()}, "bigint")
}

func (s SagaSQL) byKey(text string) Query {
	if s.Syntax.ByKey != nil {
		return s.Syntax.ByKey(s.Builder, text)
	}
	return s.Query(text)
}

// guardedDue keeps a write from committing by itself after MariaDB has ended the transaction, and
// from committing asynchronously on PostgreSQL.
func (s SagaSQL) guardedDue(r storage.SagaRecord) string {
	if s.Syntax.Guard != nil {
		return s.Syntax.Guard(s.due(r))
	}
	return s.due(r)
}

// Insert inserts records. Syntax.OnConflict decides what happens to a key that exists.
func (s SagaSQL) Insert(records ...storage.SagaRecord) Query {
	rows := make([]string, len(records))
	for i, r := range records {
		rows[i] = `(` + s.bytes(r.Name) + `, ` + s.bytes(r.ID) + `, ` + s.bytes(r.Run) + `, ` + s.bytes(r.Definition) + `, ` + s.bytes(r.Status) + `, ` +
			s.guardedDue(r) + `, ` + expiry(s.Builder, r.Keep) + `, ` + s.Add(r.Content, "bytea") + `)`
	}
	return s.byKey(`INSERT INTO ` + s.Syntax.Table + ` (name, id, run, definition, status, due_micros, expires_at, content) VALUES ` +
		strings.Join(rows, `, `) + s.Syntax.OnConflict)
}

// Lock selects and locks the content of a record.
func (s SagaSQL) Lock(k storage.SagaKey) Query {
	return s.byKey(`SELECT content FROM ` + s.Syntax.Table + s.whereKey(k) + s.Syntax.ForUpdate)
}

// Duplicate selects the content of a record that Insert has found.
func (s SagaSQL) Duplicate(k storage.SagaKey) Query {
	return s.byKey(`SELECT content FROM ` + s.Syntax.Table + s.whereKey(k) + s.Syntax.ForShare)
}

// Update changes a record.
func (s SagaSQL) Update(r storage.SagaRecord) Query {
	return s.byKey(`UPDATE ` + s.Syntax.Table + ` SET status = ` + s.bytes(r.Status) + `, due_micros = ` + s.guardedDue(r) +
		`, expires_at = ` + expiry(s.Builder, r.Keep) + `, content = ` + s.Add(r.Content, "bytea") + s.whereKey(r.SagaKey))
}

func (s SagaSQL) where(q storage.SagaQuery) string {
	where := ` WHERE 1 = 1`
	and := func(comparison, value string) {
		if value != "" {
			where += ` AND ` + comparison + s.bytes(value)
		}
	}
	if q.ID != "" {
		and(`name = `, q.Name)
	} else { // the expression keeps planners from scanning all sagas of a name
		and(`coalesce(name, id) = `, q.Name)
	}
	and(`id = `, q.ID)
	and(`definition = `, q.Definition)
	if s.usesStatusRange(q) {
		and(`status >= `, q.Status)
		and(`status <= `, q.Status)
	} else {
		and(`status = `, q.Status)
	}
	and(`run < `, q.BeforeRun)
	if !q.DueBy.IsZero() {
		where += ` AND due_micros BETWEEN 0 AND ` + s.Add(q.DueBy.UnixMicro(), "bigint")
	}
	return where
}

func (s SagaSQL) usesStatusRange(q storage.SagaQuery) bool {
	return s.Syntax.StatusRange && q.Status != "" && q.BeforeRun != ""
}

// List selects contents.
func (s SagaSQL) List(q storage.SagaQuery) Query {
	order := `run DESC`
	if s.usesStatusRange(q) {
		order = `status DESC, run DESC`
	}
	return s.Query(`SELECT content FROM ` + s.Syntax.Table + s.where(q) + ` ORDER BY ` + order + ` LIMIT ` + s.Add(q.Limit, "bigint"))
}

// Definitions selects distinct definitions.
func (s SagaSQL) Definitions(q storage.SagaQuery) Query {
	return s.Query(`SELECT DISTINCT definition FROM ` + s.Syntax.Table + s.where(q))
}

// Purge deletes expired records. The outer condition is evaluated again after a lock wait.
func (s SagaSQL) Purge(limit int) Query {
	expired := ` FROM ` + s.Syntax.Table + ` WHERE expires_at <= ` + s.Now()
	first := expired + ` ORDER BY expires_at LIMIT ` + s.Add(limit, "bigint")
	if s.Syntax.DeleteLimit {
		return s.Query(`DELETE` + first)
	}
	return s.Query(`DELETE` + expired + ` AND (name, id) IN (SELECT name, id` + first + `)`)
}
