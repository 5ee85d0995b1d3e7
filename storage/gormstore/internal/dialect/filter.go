package dialect

import (
	"strconv"
	"strings"
	"time"

	"github.com/capbus/gocap/internal/message/ids"
	"github.com/capbus/gocap/internal/message/wire"
	"github.com/capbus/gocap/storage"
)

// matching is the condition for rows that match the filter.
func (o OperatorSQL) matching(f storage.Filter) string {
	conds := []string{`1 = 1`}
	is := func(column, value string) {
		if value != "" {
			conds = append(conds, column+` = `+o.Add(value, "text"))
		}
	}
	is(`version`, f.Version)
	is(`name`, f.Topic)
	if f.TopicPrefix != "" {
		conds = append(conds, o.HasPrefix(`name`, f.TopicPrefix))
	}
	if o.Box == storage.Inbox {
		is(`group_name`, f.Group)
		is(`subscriber`, f.Subscriber)
		if f.MessageID != "" {
			conds = append(conds, `message_id = `+o.Add(MessageBytes(ids.Short(f.MessageID)), "bytea"))
		}
	}
	if f.Key != "" {
		plain, scoped := wire.UnscopedForms(f.Key)
		conds = append(conds, `(ordering_key = `+o.Add([]byte(plain), "bytea")+` OR `+o.unscopedKey()+` = `+o.Add([]byte(scoped), "bytea")+
			` OR `+o.HeadersContain(wire.KeyHeader(f.Key))+`)`)
	}
	if f.CorrelationID != "" {
		conds = append(conds, o.HeadersContain(wire.CorrelationHeader(f.CorrelationID)))
	}
	if f.Tenant != "" {
		first, later := wire.ExactHeader(f.TenantHeader, f.Tenant)
		conds = append(conds, `(`+o.HeadersContain(later)+` OR `+o.HeadersContain(first)+`)`)
	}
	if f.ErrorText != "" {
		conds = append(conds, o.ErrorContains(f.ErrorText))
	}
	if len(f.States) > 0 {
		var states []string
		for _, s := range f.States {
			states = append(states, o.stateIs(s))
		}
		conds = append(conds, `(`+strings.Join(states, ` OR `)+`)`)
	}
	if f.Unfinished {
		conds = append(conds, `expires_at IS NULL`)
	}
	bound := func(comparison string, t time.Time) {
		if !t.IsZero() {
			conds = append(conds, comparison+` `+o.Timestamp(o.Add(t.UnixMicro(), "bigint")))
		}
	}
	bound(`added_at >=`, f.AddedFrom)
	bound(`added_at <`, f.AddedBefore)
	bound(`updated_at <`, f.UpdatedBefore)
	return strings.Join(conds, ` AND `)
}

// isHeld is the condition of Record.Held, for a row that has failed.
func (o OperatorSQL) isHeld() string {
	return `(expires_at IS NULL AND ordering_key IS NOT NULL AND due_at >= ` + o.Timestamp(strconv.FormatInt(storage.HeldFrom*1_000_000, 10)) + `)`
}

func (o OperatorSQL) stateIs(s storage.State) string {
	switch s {
	case storage.StateRetrying:
		return `status = 3 AND expires_at IS NULL AND NOT ` + o.isHeld()
	case storage.StateFailed:
		return `status = 3 AND (expires_at IS NOT NULL OR ` + o.isHeld() + `)`
	case storage.StateDelayed:
		return `status = 1`
	case storage.StateSucceeded:
		return `status = 2`
	}
	return `status = 0`
}
