package dialect

import (
	"bytes"
	"errors"
	"strconv"
	"strings"
	"time"

	"github.com/capbus/gocap/internal/message/wire"
	"github.com/capbus/gocap/storage"
)

// ErrUnreadable means that the current role may not read the headers of the outbox.
var ErrUnreadable = errors.New("the role may not read headers")

// OfTenantOrNone returns the condition for the rows among ids that have a tenant, or none. An empty tenant selects all of them.
func (o OperatorSQL) OfTenantOrNone(ids []storage.ID, header, tenant string) string {
	where := o.IDIn(ids)
	if tenant == "" {
		return where
	}
	has := func(value, without string) string {
		first, later := wire.ExactHeader(header, value)
		return `(` + o.HeadersContain(bytes.TrimSuffix(first, []byte(without))) + ` OR ` + o.HeadersContain(bytes.TrimSuffix(later, []byte(without))) + `)`
	}
	const closingQuote = `"` // without it, an empty value is the start of every value
	return where + ` AND (` + strings.Join([]string{has(tenant, ""), has("", ""), `NOT ` + has("", closingQuote)}, ` OR `) + `)`
}

// ExpiredBatch selects the first p.Limit rows of the outbox that Purge would delete. It returns their seq, id and topic, and
// whether they have been sent with a given id.
func (o OperatorSQL) ExpiredBatch(p storage.Purge) Query {
	isGiven := Unindexed(`status = 2 AND ` + o.HeadersContain(wire.WithGivenID(nil)))
	where, order := o.IndexScan(ByExpiry, OneVersion(p.Version))
	where += ` AND due_at IS NULL AND expires_at <= ` + o.after(-p.Grace)
	return o.Query(o.FirstRows(`SELECT seq, `+o.IDBytes()+`, `+o.Text(`name`)+`, `+isGiven+` FROM `+o.From(ByExpiry)+` WHERE `+where+` ORDER BY `+order, p.Limit))
}

// Extend returns the arguments of a Builder.Change that lets sent rows expire after a time from now.
func (o OperatorSQL) Extend(ids []storage.ID, by time.Duration) (set, where string) {
	return `expires_at = ` + o.after(by), o.IDIn(ids) + ` AND ` + Unindexed(`status = 2`)
}

// after has no parameter, which Builder.Change does not allow in an assignment.
func (o OperatorSQL) after(d time.Duration) string {
	return o.Timestamp(`(` + o.Micros(o.Now()) + ` + (` + strconv.FormatInt(d.Microseconds(), 10) + `))`)
}
