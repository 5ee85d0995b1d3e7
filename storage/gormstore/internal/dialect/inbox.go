package dialect

import (
	"context"
	"database/sql"
	"math/bits"
	"strings"

	"github.com/capbus/gocap/storage"
)

// MessageScope is where a message id is unique.
type MessageScope struct{ Version, Group, Subscriber, Topic string }

// ReadScopes implements Operator.MessageScopes with a statement that selects up to limit scopes, each with whether it has the message.
func ReadScopes(ctx context.Context, db Querier, most int, statement func(limit int) Query) (found []MessageScope, tooMany bool, err error) {
	read := 0
	err = statement(most+1).Each(ctx, db, func(rows *sql.Rows) error {
		var at MessageScope
		var has bool
		err := rows.Scan(&at.Version, &at.Group, &at.Subscriber, &at.Topic, &has)
		read++
		if has {
			found = append(found, at)
		}
		return err
	})
	return found, read > most, err
}

// MessageBytes are given as bytes where message ids are bytes.
type MessageBytes string

// NextSubscriber selects the next subscriber of a group in the inbox's unique index.
func (o OperatorSQL) NextSubscriber(version, group, after string) Query {
	return o.Query(`SELECT ` + o.Text(`subscriber`) + ` FROM (` + o.FirstRows(`SELECT subscriber FROM `+o.From(ByMessage)+` WHERE version = `+o.Add(version, "text")+
		` AND group_name = `+o.Add(group, "text")+` AND subscriber > `+o.Add(after, "text")+` ORDER BY subscriber`, 1) + `) AS s`)
}

// Received selects those of the message ids that the inbox's unique index has in a scope.
func (o OperatorSQL) Received(scope storage.InboxScope, messageIDs []string) Query {
	text := `SELECT message_id FROM ` + o.From(ByMessage) + ` WHERE version = ` + o.Add(scope.Version, "text") + ` AND group_name = ` + o.Add(scope.Group, "text") +
		` AND subscriber = ` + o.Add(scope.Subscriber, "text") + ` AND name = ` + o.Add(scope.Topic, "text")
	// The list is padded to a power of two, so that a driver prepares few different statements.
	params := make([]string, 1<<bits.Len(uint(len(messageIDs))-1))
	for i := range params {
		params[i] = o.Add(MessageBytes(messageIDs[min(i, len(messageIDs)-1)]), "bytea")
	}
	return o.Query(text + ` AND message_id IN (` + strings.Join(params, `, `) + `)`)
}
