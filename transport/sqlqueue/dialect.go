package sqlqueue

import (
	"context"
	"database/sql"
	"strconv"
	"strings"
	"time"

	wmsql "github.com/ThreeDotsLabs/watermill-sql/v3/pkg/sql"

	"github.com/capbus/gocap/transport"
)

// dialect is what databases of a Kind do in their own way.
type dialect interface {
	installer

	// maxBytes bounds the bodies of one statement.
	maxBytes() int
	// limitIdleTime returns a statement that has the server end the transaction if its
	// client is silent for RequestTimeout, so that a frozen process keeps no locks. It is
	// empty if beginTx sets that limit.
	limitIdleTime() string
	// beginTx begins a transaction. The caller calls ended after its commit or rollback.
	beginTx(ctx context.Context, opts *sql.TxOptions) (tx *sql.Tx, ended func(), err error)
	// insert reports false if the bindings are of another generation: nothing is
	// stored then.
	insert(ctx context.Context, in *insertion) (bool, error)
	// bind returns a text with its parameters, which are written "?" in it.
	bind(text string, args []any) (string, []any)
	// newGeneration invalidates the routes that senders have cached.
	newGeneration(exec executing) error
	// addGroup creates or extends a group. A new group takes its ID from the clock: a
	// sequence that was reset would repeat an ID that a running receiver still polls.
	addGroup(exec executing, version string, src transport.Source) error

	// enter adds a row for a receiver of the group: none if the group has gone.
	enter(ctx context.Context, group int64) (ids []int64, err error)
	renew(ctx context.Context, r *receiver) (rows int64, err error)
	// begin does the first part of a poll in its transaction, query is the last.
	begin(ctx context.Context, tx *sql.Tx, l *poller) error
	query(l *poller) wmsql.Query
	// scan leaves the topic empty if the message of the delivery has been deleted.
	scan(row wmsql.Scanner, d *delivery, headers *[]byte) error

	// ack deletes deliveries, and the messages that have no other one.
	ack(ctx context.Context, r *receiver, acks []ack) error
	// nack frees deliveries, after their waits.
	nack(ctx context.Context, r *receiver, nacks []nack) error
	// sweepPage deletes the messages after a seq that are no longer needed.
	sweepPage(ctx context.Context, from int64, maxAge time.Duration) (page, error)

	answers
}

// installer creates, describes and upgrades the tables.
type installer interface {
	// checkServer rejects versions and settings that the queue cannot work with.
	checkServer(ctx context.Context) error
	// schemaQuery selects the schema in which the connection finds or creates the tables, or NULL.
	schemaQuery() (string, []any)
	// required lists the properties that the queue's statements depend on.
	required() catalog
	// catalogQuery selects the table name and the text of each property of the tables.
	catalogQuery(names []string) (string, []any)
	// canCreate reports whether create can complete what exists.
	canCreate(found catalog) bool
	create(ctx context.Context) error
	// migrate upgrades tables of an earlier release. They remain usable if it fails.
	migrate(ctx context.Context, found catalog)
	// restoreState leaves exactly one row in the state table. It needs no DDL rights.
	restoreState(ctx context.Context) error
}

// answers classifies the error codes of a server.
type answers interface {
	isMissingTable(code string) bool
	// isPermanent reports an error that needs an operator.
	isPermanent(code string) bool
	// isRolledBack reports that the server rolled the transaction back because of contention.
	isRolledBack(code string) bool
}

// executing runs a statement whose parameters are written "?".
type executing func(text string, args ...any) error

func newDialect(c *core) dialect {
	if c.cfg.Driver.Kind() == MySQL {
		return &mysql{core: c}
	}
	return &postgres{core: c}
}

// list writes numbers with commas between them.
func list(numbers []int64) string {
	var b strings.Builder
	for i, n := range numbers {
		if i > 0 {
			b.WriteByte(',')
		}
		b.WriteString(strconv.FormatInt(n, 10))
	}
	return b.String()
}
