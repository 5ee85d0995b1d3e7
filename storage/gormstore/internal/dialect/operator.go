package dialect

import (
	"context"

	"github.com/capbus/gocap/storage"
)

// Builder provides the database-specific fragments of one operator statement, and
// collects its arguments.
type Builder interface {
	// Add makes a parameter of a value, of PostgreSQL's type bigint, text or bytea.
	Add(v any, typ string) string
	// Table and InstanceTable return quoted names.
	Table() string
	InstanceTable() string
	// MetadataTable returns a quoted name, and MetadataUpsert the clause that makes an
	// INSERT into it replace an existing entry.
	MetadataTable() string
	MetadataUpsert() string
	// InsertIfAbsent returns an INSERT that skips a row whose key exists. into is its text from INTO on.
	InsertIfAbsent(into string) string
	// Now is the moment at which the statement began.
	Now() string
	// Timestamp converts Unix microseconds, and Micros is its inverse. Until gives the
	// microseconds left when a row is evaluated, which may be after a lock wait.
	Timestamp(micros string) string
	Micros(moment string) string
	Until(moment string) string
	// ID and Text select a column in a form that can be scanned.
	ID() string
	Text(column string) string
	// Bytes returns a constant of the type of headers and bodies.
	Bytes(constant string) string
	// Size is how many bytes headers and body have.
	Size() string
	// IDIn and HasPrefix return conditions.
	IDIn(ids []storage.ID) string
	// IDBytes is the row's id as 16 bytes.
	IDBytes() string
	// AssignHeaders is the SET clause that replaces the headers.
	AssignHeaders(headers []byte) string
	HasPrefix(column, prefix string) string
	// BodyMayHaveWord returns the condition for storage.Page.BodyWord, apart from escapes. It passes a body of
	// more than storage.SearchedBodyBytes unread, which bounds the cost of a statement.
	BodyMayHaveWord(word string) string
	// HeadersContain, BodyContains and ErrorContains return conditions. The last ignores case.
	HeadersContain(part []byte) string
	BodyContains(part []byte) string // in the first storage.SearchedBodyBytes
	ErrorContains(part string) string
	// From returns the table with an index hint. IndexScan returns the condition and order
	// that select the index.
	From(ix Index) string
	IndexScan(ix Index, in Ranges) (where, order string)
	// IndexedKey is the column in which the index ByKey has the ordering key.
	IndexedKey() string
	// FirstRows limits a SELECT that ends with the order of IndexScan.
	FirstRows(ordered string, n int) string
	Query(text string) Query
	// Change updates rows, or deletes them if set is empty, and adds their ids to done.
	// The condition already includes ids.
	Change(ctx context.Context, tx Conn, set string, ids []storage.ID, where string, done IDSet) error
}

// Index identifies an index to scan.
type Index uint8

// The indexes.
const (
	BySeq Index = iota
	ByDelayed
	ByFailed
	ByDue    // of rows that are searched by due time
	ByKey    // of unfinished rows with a key, which ByDue has not
	ByExpiry // of rows that have nothing more to do
	ByKept   // the end of ByExpiry, which has the rows that are kept forever
	ByID
	ByMessage
)

// Ranges restrict the indexes that start with the version. The zero value covers a
// whole partial index.
type Ranges struct {
	Versions []string
	Lanes    []KeyedQueue // of ByKey; a dialect with partial indexes needs none, and takes only sorted ones of one group
	Queue    *OwnedQueue  // see OneQueue
}

// OwnedQueue is where the rows of one owner in a subscription are. Owner is 0 for unowned rows.
type OwnedQueue struct {
	Group, Subscriber string
	Owner             int64
}

// OneQueue returns the ranges of the inbox that have a row's subscription in ByKey, and also its owner in ByDue.
func OneQueue(version string, of FirstRow) Ranges {
	return Ranges{
		Versions: []string{version},
		Lanes:    []KeyedQueue{{Version: version, Group: of.Group, Subscriber: of.Subscriber}},
		Queue:    &OwnedQueue{Group: of.Group, Subscriber: of.Subscriber, Owner: of.Owner},
	}
}

// KeyedQueue is where unfinished rows with a key are.
type KeyedQueue struct{ Version, Group, Subscriber string }

// OperatorSQL makes the statements of operators, for every dialect. Parameters are
// added in the order of the text.
type OperatorSQL struct {
	Builder

	Box storage.Box
}

// UpdateOrDelete returns the statement of Builder.Change.
func UpdateOrDelete(table, set, where string) string {
	if set == "" {
		return `DELETE FROM ` + table + ` WHERE ` + where
	}
	return `UPDATE ` + table + ` SET ` + set + ` WHERE ` + where
}
