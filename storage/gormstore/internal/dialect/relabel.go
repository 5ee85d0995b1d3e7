package dialect

import (
	"strings"

	"github.com/capbus/gocap/storage"
)

// Relabel gives locked rows their labels, which must all have one subscriber, and removes their owner.
func (o OperatorSQL) Relabel(labels []storage.Label) Query {
	set := `owner = NULL, subscriber = ` + o.Add(labels[0].Subscriber, "text")
	var keys strings.Builder
	ids := make([]storage.ID, len(labels))
	for i, label := range labels {
		ids[i] = label.ID
		keys.WriteString(` WHEN ` + o.Add(label.ID[:], "bytea"))
		keys.WriteString(` THEN ` + o.Add([]byte(label.Key), "bytea"))
	}
	set += `, ordering_key = NULLIF(CASE ` + o.IDBytes() + keys.String() + ` END, ` + o.Bytes("") + `)`
	return o.Query(UpdateOrDelete(o.From(ByID), set, o.IDIn(ids)))
}
