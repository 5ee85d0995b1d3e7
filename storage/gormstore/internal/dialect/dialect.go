// Package dialect defines what gormstore needs from a database, and holds the query
// building and row scanning that the implementations share.
package dialect

import (
	"context"
	"database/sql"
	"embed"

	"gorm.io/gorm"

	"github.com/capbus/gocap/storage"
)

// Dialect is the SQL of one database, and the meaning of its errors. What runs
// statements does it in the transaction that it is given; a query that is
// returned is run by the caller. Changes of rows are conditional as in
// storage.Member.
type Dialect interface {
	Errors
	Transactions
	Schema
	Leases
	Reads
	Keys
	Writes
	Operator
	Health

	Capabilities() Capabilities
}

// Capabilities are the constant properties of a database and its drivers.
type Capabilities struct {
	Autocommit           bool // a single write needs no explicit transaction
	Returning            bool // each write is one statement that returns the rows it changed
	ErrorAbortsTx        bool // a failed statement aborts the transaction
	CancelAbortsTx       bool // an interrupted statement silently rolls the transaction back
	CommitIgnoresContext bool // the driver waits for the reply to COMMIT after the context ends
	CacheStatements      bool // parsing costs more than running, so the store prepares statements
	ForcesIndexes        bool // statements name their indexes and fail if one is missing
	Embedded             bool // the database runs in this process
}

// Settings are the fields of gormstore.Config that dialects need, already validated.
type Settings struct {
	Schema, Prefix   string
	Unprepared, InTx any
	Keeps            func() bool
}

// Pool is the store's write pool, for methods that manage connections themselves.
type Pool interface {
	Conn
	Begin(ctx context.Context) (Tx, error)
	// InTx runs f in a transaction, and again after a transient error.
	InTx(ctx context.Context, f func(ctx context.Context, tx Conn) error) error
	// Session reserves one connection until release is called.
	Session(ctx context.Context) (c gorm.ConnPool, release func() error, err error)
}

type Errors interface {
	// IsTransient: others were in the way; the transaction may be tried again.
	IsTransient(err error) bool
	// IsBadData: the statement was refused for the values in it.
	IsBadData(err error) bool
	// IsDuplicate: the id of an outbox row exists already, and the transaction goes on.
	IsDuplicate(err error) bool
	// IsServerError: the database itself has refused the statement.
	IsServerError(err error) bool
	// IsTxEnded: the database has ended the transaction, or lets it do nothing more.
	IsTxEnded(err error) bool
	// IsMissingTable: a table is not there, or what it is in.
	IsMissingTable(err error) bool
	// IsDenied reports whether the user lacks a privilege, or may only read.
	IsDenied(err error) bool
}

type Transactions interface {
	// TxOptions are those of the store's own transactions.
	TxOptions() *sql.TxOptions
	// MaxTx is the most transactions that do not wait for each other, given the
	// most connections of the pool (0: no bound); 0: no bound.
	MaxTx(conns int) int
	// WriteLock makes a transaction of the store's own the writer before it has read
	// anything, where that must be.
	WriteLock() Query
	// BeginGuard begins what release, before the last statement, needs to tell that
	// the database has ended the transaction meanwhile.
	BeginGuard() Query
	CheckGuard() Query
	// CheckTx returns an error that is ended when the database has ended the
	// transaction behind the back of the library that holds it, unless the
	// statements that follow tell by themselves.
	CheckTx(ctx context.Context, tx storage.Execer) error
	// LearnLimit asks the server for MaxBytes if it is unknown and matters for recs.
	LearnLimit(ctx context.Context, tx storage.Execer, recs []*storage.Record) error
	// MaxBytes is the most bytes of values in one statement; 0: no bound.
	MaxBytes() int
	// SizeHint names the setting that MaxBytes comes from.
	SizeHint() string
}

type Schema interface {
	// Name is that of the folder with the migrations.
	Name() string
	// CheckServer asks the server what the dialect must know of it, and refuses one
	// that cannot be used.
	CheckServer(ctx context.Context, db RowQuerier) error
	// CheckQueries reads nothing from every table.
	CheckQueries() []Query
	// CheckWritable fails if the database is read-only. It changes no row.
	CheckWritable(ctx context.Context, db Pool) error
	// CatalogColumns returns table, column, type, and whether an INSERT must give
	// a value. Tables are named without the prefix.
	CatalogColumns(tables []string) Query
	// CatalogIndexes returns table, index, whether it enforces uniqueness over all
	// rows, and its columns separated by commas.
	CatalogIndexes(tables []string) Query
	// WithMigrationLock runs f alone among all instances.
	WithMigrationLock(ctx context.Context, db Pool, f func(ctx context.Context, db Conn) error) error
	MigrationFiles() embed.FS // holds the directory "migrations"
	HasMigrationTable() Query // answers with a count
	Applied() Query           // answers with number, name, oldest
	RecordMigration(number int, name string, oldest int) string
	ForgetMigration(number int) string
	// Expand replaces what stands for names in the text of a migration.
	Expand(text string) string
}

type Leases interface {
	LockJoin() Query
	OtherDestination(in storage.Instance) Query
	Join(number int64, in storage.Instance) Query
	Heartbeat(number int64) Query
	Leave(number int64) Query
	// LockLive answers with a row if an instance has not ended nor run out, and keeps
	// it from ending until the end of the transaction.
	LockLive(number int64) Query
	// LockStates answers with name, holder and microseconds left, of the locks
	// that there are.
	LockStates(names []string) Query
	// Acquire takes the locks that are free or the holder's, for so many
	// microseconds.
	Acquire(names []string, holder, ttl int64) Query
	Unlock(holder int64) Query
	// Heartbeats answers with number, beat, lease, and whether it has run out, of
	// the heartbeats that have not ended.
	Heartbeats() Query
	// DeclareDead ends a heartbeat that still is as it was seen, or that has run
	// out by the database's clock.
	DeclareDead(b Heartbeat) Query
	// OwnerStates answers with number, whether it has not ended, and whether it died.
	OwnerStates(numbers []int64) Query
	PurgeInstances() Query
	// OtherOwners answers with the numbers that live, but for the one given.
	OtherOwners(b storage.Box, version string, number int64) Query
}

// Reads only read. Rows are answered as reader.scan reads them,
// candidates as readCandidates does.
type Reads interface {
	// Due walks the lanes along the index on due times: the rows that are due,
	// and how long it is until the next. The wait is read first, so that a row
	// that falls due in between is in both, never in neither.
	// Rows behind the one that makes the sum of headers and bodies exceed most
	// (0: no limit) need not be answered.
	Due(b storage.Box, version string, owner int64, lanes []storage.Lane, most int) Query
	ByID(b storage.Box, ids []storage.ID, owner int64) Query
	Unmatched(version, group string, after int64, limit int) Query
	// FindOrphans finds where there are due rows without a living owner: pairs of
	// an index into lanes and an owner (0: anyone). It hops over the owners, one
	// step in the index for each, however many rows they have.
	FindOrphans(ctx context.Context, db Querier, b storage.Box, version string, q storage.Query, found func(lane int, owner int64)) error
	// Pending answers what Glance asks of one box, in one statement; k is what
	// former ones have learned. See PendingHeartbeat.
	Pending(ctx context.Context, db Querier, at Scope, k *KnownOwners, g PendingQuery) (Pending, error)
	// Candidates walks one owner's due rows of a lane, for each pair.
	Candidates(b storage.Box, version string, q storage.Query, ps []LaneOwner) Query
	CandidatesByID(b storage.Box, version string, ids []storage.ID) Query
	// Subscribers hops over the subscribers of one owner's rows in a group.
	Subscribers(ctx context.Context, db Querier, version, group string, owner int64) ([]string, error)
}

type Writes interface {
	// InsertOutbox inserts nothing if the id of one of recs exists. It may also
	// check the ids of later, the rest of the call. Only a duplicate that another
	// transaction commits during the statement can cause a partial insert.
	InsertOutbox(recs []*storage.Record, later ...*storage.Record) Query
	// DeleteAppended deletes what InsertOutbox has inserted, given the ids of
	// statements that inserted at least one row.
	DeleteAppended(ids []storage.ID) Query
	// InsertInbox inserts rows that are not there, and notes their ids.
	InsertInbox(ctx context.Context, tx Conn, rows []InboxRow, inserted IDSet) error
	RemoveUnmatched(version string, id storage.ID) Query
	// Take makes rows of one owner the member's, and reads them.
	Take(ctx context.Context, tx Conn, r *Reader, t Takeover) error
	// Claim counts rows as begun, and reads them.
	Claim(ctx context.Context, tx Conn, r *Reader, b storage.Box, number int64, ids []storage.ID) error
	// Succeed stores successes that expire equally late, and notes the ids of the
	// rows changed; so do remove, for those that are deleted, and settle, for all
	// other outcomes.
	Succeed(ctx context.Context, tx Conn, s Completion, ids []storage.ID, keep int64) error
	Remove(ctx context.Context, tx Conn, s Completion, ids []storage.ID) error
	Settle(ctx context.Context, tx Conn, s Completion, outcomes []OutcomeRow) error
	Purge(ctx context.Context, tx Conn, p storage.Purge) (int64, error)
}

type Operator interface {
	// Builder begins a statement of an operator. What it says is in OperatorSQL.
	Builder(b storage.Box) Builder
	// Ranges finds where indexes can be walked, in a version or, given none, in all.
	Ranges(ctx context.Context, db Querier, b storage.Box, version string) (Ranges, error)
}

// Health only reads, along the indexes on due times and on keys. A
// database that cannot hop in one statement takes one for each step.
type Health interface {
	// Waiting finds the first row of each owner, group and subscriber.
	Waiting(ctx context.Context, db Querier, b storage.Box, version string, most int) ([]FirstRow, error)
	// WaitingKeys finds those of the keys of each group and subscriber.
	WaitingKeys(ctx context.Context, db Querier, b storage.Box, version string, most int) ([]FirstRow, error)
	// Versions finds those that have unfinished rows: one may be there more than
	// once, for each index that has some of its rows.
	Versions(ctx context.Context, db Querier, b storage.Box, most int) ([]storage.VersionRows, error)
}

// Keys only read. Heads are answered as ReadHeads reads them.
type Keys interface {
	// Heads finds the heads of keys, or hops over the keys of a lane: one step in
	// the index on keys for each, however many rows it has.
	Heads(ctx context.Context, db Querier, b storage.Box, version string, q storage.HeadQuery) ([]Head, error)
	// KeySubscribers hops over the subscribers of unfinished rows with a key.
	KeySubscribers(ctx context.Context, db Querier, version, group string) ([]string, error)
	// KeysOwned answers with a row if one of the numbers owns unfinished rows with
	// a key of a subscription. It may have to read all of them.
	KeysOwned(version, group, subscriber string, numbers []int64) Query
}

// Chunker is a dialect whose statements are too small for some received messages.
type Chunker interface {
	// InsertLarge is InsertInbox for a row above MaxBytes. It needs a transaction.
	InsertLarge(ctx context.Context, tx Conn, row InboxRow, inserted IDSet) error
	// LoadChunks completes a record whose content is stored outside its row.
	LoadChunks(ctx context.Context, db Querier, rec *storage.Record) error
	// PurgeChunks deletes content whose rows are gone.
	PurgeChunks(ctx context.Context, db Conn) error
}

// Sequencer is a dialect in which the counter for seq can fall behind the rows, as
// it does after logical replication. New rows would then collide with old ones, or
// overtake those with the same ordering key.
type Sequencer interface {
	// AlignSequence advances a counter that is behind, or says how to.
	AlignSequence(ctx context.Context, db Pool, b storage.Box) error
}
