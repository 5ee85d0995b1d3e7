package sqlqueue

import (
	"database/sql"

	wmsql "github.com/ThreeDotsLabs/watermill-sql/v3/pkg/sql"
	"github.com/ThreeDotsLabs/watermill/message"

	"github.com/capbus/gocap/internal/message/wire"
	"github.com/capbus/gocap/transport"
)

// queue is the topic in Watermill's sense: there is one set of tables.
const queue = "queue"

// schema is what the adapters of both directions have in common.
type schema struct{}

// SchemaInitializingQueries is empty: the tables are made under a lock, see
// core.setUp.
func (schema) SchemaInitializingQueries(string) []wmsql.Query { return nil }

// SubscribeIsolationLevel is what polls rely on, whatever the session's default.
func (schema) SubscribeIsolationLevel() sql.IsolationLevel { return sql.LevelReadCommitted }

// insertion is the wmsql.SchemaAdapter of one Publish: it knows to which groups
// each message goes.
type insertion struct {
	schema

	msgs       []*transport.Message
	groups     [][]int64 // of each message
	generation int64     // of the bindings that these come from
	write      func(rows []inserted) wmsql.Query
}

// inserted is a row of messages.
type inserted struct {
	topic, id     string
	headers, body []byte
	groups        []int64
}

// InsertQuery writes messages.
func (in *insertion) InsertQuery(_ string, msgs message.Messages) (wmsql.Query, error) {
	rows := make([]inserted, len(msgs))
	for i, m := range msgs {
		rows[i] = inserted{in.msgs[i].Topic, m.UUID, wire.EncodeHeaders(m.Metadata), m.Payload, in.groups[i]}
		if m.Payload == nil {
			rows[i].body = []byte{}
		}
	}
	return in.write(rows), nil
}

// SelectQuery is for subscribers.
func (*insertion) SelectQuery(string, string, wmsql.OffsetsAdapter) wmsql.Query { return wmsql.Query{} }

// UnmarshalMessage is for subscribers.
func (*insertion) UnmarshalMessage(wmsql.Scanner) (wmsql.Row, error) {
	return wmsql.Row{}, sql.ErrNoRows
}

// deliveries is how many rows of deliveries go with the messages.
func (in *insertion) deliveries() int {
	n := 0
	for _, g := range in.groups {
		n += len(g)
	}
	return n
}

// publish runs the statements of an insertion through Watermill's Publisher.
func publish(in *insertion, e executor) error {
	msgs := make([]*message.Message, len(in.msgs))
	for i, m := range in.msgs {
		msgs[i] = message.NewMessage(m.ID, m.Body)
		msgs[i].Metadata = m.Headers
	}
	p, err := wmsql.NewPublisher(e, wmsql.PublisherConfig{SchemaAdapter: in}, nil)
	if err != nil {
		return err
	}
	return p.Publish(queue, msgs...)
}

// noOffsets disables watermill-sql's offsets. An offset must either wait for every older
// transaction or skip late commits, and allows only one reader; delivery rows do not.
type noOffsets struct{}

func (noOffsets) AckMessageQuery(string, wmsql.Row, string) wmsql.Query { return wmsql.Query{} }
func (noOffsets) ConsumedMessageQuery(string, wmsql.Row, string, []byte) wmsql.Query {
	return wmsql.Query{}
}
func (noOffsets) NextOffsetQuery(string, string) wmsql.Query            { return wmsql.Query{} }
func (noOffsets) SchemaInitializingQueries(string) []wmsql.Query        { return nil }
func (noOffsets) BeforeSubscribingQueries(string, string) []wmsql.Query { return nil }
