package dialect

import (
	"math/bits"
	"strings"

	"github.com/capbus/gocap/storage"
)

// MessageScope is where a message id is unique.
type MessageScope struct{ Version, Group, Subscriber, Topic string }

// ScopeFinder is a dialect that reads the prefixes of the inbox's unique index in one statement.
type ScopeFinder interface {
	// Scopes selects at most MaxScannedQueues+1 of them, each with whether it has the message.
	Scopes(messageID []byte) Query
}

// MessageBytes are given as bytes where message ids are bytes.
type MessageBytes string

// NextScope selects the next prefix of the inbox's unique index.
func (o OperatorSQL) NextScope(l MessageScope) Query {
	key := []string{`version`, `group_name`, `subscriber`, `name`}
	return o.Query(`SELECT ` + o.Text(`version`) + `, ` + o.Text(`group_name`) + `, ` + o.Text(`subscriber`) + `, ` + o.Text(`name`) +
		` FROM ` + o.From(ByMessage) + ` WHERE ` + o.After(key, l.Version, l.Group, l.Subscriber, l.Topic) +
		` ORDER BY ` + strings.Join(key, `, `) + ` LIMIT 1`)
}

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
