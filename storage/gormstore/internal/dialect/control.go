package dialect

import (
	"strings"
	"time"

	"github.com/capbus/gocap/storage"
	"github.com/capbus/gocap/storage/internal/control"
)

func (o OperatorSQL) erasedContent() string { return o.Bytes(storage.ErasedContent) }

// Lock returns the arguments of a Builder.Change that only locks the rows of a filter with ids.
func (o OperatorSQL) Lock(f storage.Filter) (set, where string) {
	return `retries = retries`, o.IDIn(f.IDs) + ` AND ` + Unindexed(o.matching(f))
}

// MaxControlled is how many rows Control takes. Their errors fit MySQL's smallest packet.
const MaxControlled = 100

// Control applies an action to locked rows whose changes differ only in their errors.
func (o OperatorSQL) Control(a storage.Action, keep time.Duration, rows []*storage.Row) Query {
	c, ids := control.Of(a, rows[0]), make([]storage.ID, len(rows))
	var texts strings.Builder
	for i, r := range rows {
		ids[i] = r.ID
		texts.WriteString(` WHEN ` + o.Add(r.Position.Seq, "bigint") + ` THEN ` + o.Add(control.Of(a, r).Error, "text"))
	}
	set := `last_error = CASE seq` + texts.String() + ` END`
	if c.Expires {
		set += `, status = 3, expires_at = ` + o.Timestamp(`(`+o.Micros(o.Now())+` + `+o.Add(MicrosUp(keep), "bigint")+`)`)
	}
	if c.FailsNow {
		set += `, updated_at = ` + o.Now()
	}
	if c.KeepOwner {
		set += `, due_at = ` + o.Now()
	} else if c.Ends {
		set += `, due_at = NULL, owner = NULL`
	}
	if a == storage.Erase {
		set += `, ordering_key = NULL, headers = ` + o.erasedContent() + `, body = ` + o.erasedContent()
	}
	return o.Query(UpdateOrDelete(o.From(ByID), set, o.IDIn(ids)))
}

// Pass gives a head to an owner, unless it has changed hands since it was read.
func (o OperatorSQL) Pass(h Head, owner int64) Query {
	return o.Query(UpdateOrDelete(o.From(ByID), `owner = `+o.Add(owner, "bigint"),
		o.IDIn([]storage.ID{h.ID})+` AND expires_at IS NULL AND COALESCE(owner, 0) = `+o.Add(h.Owner, "bigint")))
}
