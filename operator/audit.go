package operator

import (
	"cmp"
	"context"
	"fmt"
	"strings"
	"time"

	"github.com/capbus/gocap/internal/metadata"
	"github.com/capbus/gocap/internal/util/backoff"
	"github.com/capbus/gocap/storage"
)

// Action is a kind of change in the audit log.
type Action string

// The actions.
const (
	ActionRetry   Action = "retry"
	ActionReplay  Action = "replay"
	ActionRequeue Action = "requeue"
	ActionCancel  Action = "cancel"
	ActionDelete  Action = "delete"
	ActionRunNow  Action = "run-now"
	ActionGiveUp  Action = "give-up"
	ActionErase   Action = "erase"
	ActionPause   Action = "pause"
	ActionResume  Action = "resume"
	ActionUnpark  Action = "unpark"
	ActionImport  Action = "import" // by "gocap import"
)

// AuditEntry records one change. It is written before the change, and updated while
// the change runs and after it. Times are by the clock of the process that made it.
type AuditEntry struct {
	ID     string    `json:"id"`
	Time   time.Time `json:"time"`
	Actor  string    `json:"actor"`
	Action Action    `json:"action"`
	// Target describes the ids, filter or group.
	Target string `json:"target"`
	Result Result `json:"result"`
	// Finished is false while the change runs, and stays false if its process was
	// killed. Result is then a lower bound, as of UpdatedAt.
	Finished  bool      `json:"finished"`
	UpdatedAt time.Time `json:"updated_at"`
	Error     string    `json:"error,omitempty"`
	// Removed is set for ActionRemoveSubscription.
	Removed *Removed `json:"removed,omitempty"`
}

// IsLowerBound reports whether the change may have done more than Result says. A statement that has failed can
// still have been committed.
func (e AuditEntry) IsLowerBound() bool { return !e.Finished || e.Error != "" }

const (
	defaultAuditRetention = metadata.AuditRetention
	// unchangedRetention keeps a script that polls for failures from filling the log.
	unchangedRetention = time.Hour
	auditInterval      = 500 * time.Millisecond
	auditTimeout       = 5 * time.Second
	maxAuditedIDs      = 100
)

// As returns an Operator whose changes are recorded under the name of actor.
func (o *Operator) As(actor string) *Operator {
	named := *o
	named.cfg.Actor = actor
	return &named
}

// WithAuditWait returns a copy for changes that run in the background. If the database is unavailable when such
// a change ends, it waits for up to the given time to record its result, unless its context ends.
func (o *Operator) WithAuditWait(limit time.Duration) *Operator {
	patient := *o
	patient.auditWait = limit
	return &patient
}

// Audit returns up to limit entries of the audit log, newest first. before is the ID of
// the last entry of the previous page, or empty.
func (o *Operator) Audit(ctx context.Context, before string, limit int) ([]AuditEntry, error) {
	if limit < 1 || limit > storage.MaxPage {
		return nil, fmt.Errorf("operator: audit log: %w: the limit is %d; 1 to %d are allowed", ErrInvalid, limit, storage.MaxPage)
	}
	entries, err := o.audit.List(ctx, before, limit)
	if err != nil {
		return nil, fmt.Errorf("operator: audit log: %w", err)
	}
	return entries, nil
}

// AuditEntry returns the entry with an id, such as Result.AuditID.
func (o *Operator) AuditEntry(ctx context.Context, id string) (e AuditEntry, found bool, err error) {
	entries, err := o.Audit(ctx, id+" ", 1)
	if err != nil || len(entries) == 0 || entries[0].ID != id {
		return AuditEntry{}, false, err
	}
	return entries[0], true, nil
}

// audited runs a change and records it. A long change calls checkpoint between batches.
// A failure to write the first record prevents the change.
func (o *Operator) audited(ctx context.Context, a Action, target string, change func(r *Result, checkpoint func()) error) (Result, error) {
	return o.auditedAs(ctx, AuditEntry{Action: a, Target: target}, change)
}

// auditedAs is audited for an entry that has more than an action and a target.
func (o *Operator) auditedAs(ctx context.Context, e AuditEntry, change func(r *Result, checkpoint func()) error) (Result, error) {
	a := e.Action
	e.Time = time.Now().UTC()
	e.ID = metadata.AuditID(e.Time)
	e.Actor = storage.CleanError(o.cfg.Actor)
	e.Target = storage.CleanError(e.Target)
	r, retention := &e.Result, o.cfg.AuditRetention
	savedDone := 0
	save := func(ctx context.Context) error {
		e.UpdatedAt = time.Now().UTC()
		savedDone = r.Done
		return o.audit.Put(ctx, e.ID, e, retention)
	}
	if retention > 0 {
		if err := save(ctx); err != nil {
			return Result{}, fmt.Errorf("operator: %s: nothing was changed, because the audit log cannot be written: %w", a, err)
		}
		r.AuditID = e.ID
	}
	err := change(r, func() {
		// The database can go away at any time, so a batch is recorded at once.
		if r.AuditID != "" && (r.Done != savedDone || time.Since(e.UpdatedAt) >= auditInterval) {
			_ = save(ctx) // the last write reports a persistent failure
		}
	})
	if err != nil {
		e.Error = storage.CleanError(err.Error())
		err = fmt.Errorf("operator: %s: %w", a, err)
	} else if r.Done == 0 && e.Removed == nil {
		retention = min(retention, unchangedRetention)
	}
	e.Finished = true
	if r.AuditID != "" {
		if err := o.saveOutcome(ctx, save); err != nil {
			r.AuditError = err.Error()
		}
	}
	return *r, err
}

// saveOutcome makes the last write of an entry, even if ctx has ended. It repeats that as WithAuditWait says.
func (o *Operator) saveOutcome(ctx context.Context, save func(context.Context) error) error {
	wait := backoff.Backoff{Min: auditInterval, Max: auditTimeout}
	for begun := time.Now(); ; {
		bounded, cancel := context.WithTimeout(context.WithoutCancel(ctx), auditTimeout)
		err := save(bounded)
		cancel()
		if err == nil || time.Since(begun) >= o.auditWait || !wait.Sleep(ctx) {
			return err
		}
	}
}

// target returns AuditEntry.Target for a filter. It names inbox rows by their message id, which
// is what logs print, and their group. Only a row that is not found keeps its row id.
func (o *Operator) target(ctx context.Context, f Filter) string {
	if f.Box != Received || len(f.IDs) == 0 {
		return describe(f)
	}
	named := Filter{Box: f.Box, IDs: f.IDs[:min(len(f.IDs), maxAuditedIDs)]}
	l, _ := o.store.List(ctx, named, storage.Page{Limit: maxAuditedIDs}) // the change itself reports a failing database
	names := make(map[storage.ID]string, len(l.Rows))
	for _, row := range l.Rows {
		names[row.ID] = fmt.Sprintf("message_id=%q group=%q", row.MessageID, row.Group)
	}
	return describeNamed(f, names)
}

// describe lists the conditions of a filter. It returns the name of the box alone if the
// filter matches every message.
func describe(f Filter) string { return describeNamed(f, nil) }

func describeNamed(f Filter, names map[storage.ID]string) string {
	parts := []string{f.Box.String()}
	add := func(name, value string) {
		if value != "" {
			parts = append(parts, fmt.Sprintf("%s=%q", name, value))
		}
	}
	for _, s := range f.States {
		add("state", s.String())
	}
	add("version", f.Version)
	add("topic", f.Topic)
	add("topic_prefix", f.TopicPrefix)
	add("group", f.Group)
	add("subscriber", f.Subscriber)
	add("message_id", f.MessageID)
	add("key", f.Key)
	add("correlation_id", f.CorrelationID)
	add("tenant", f.Tenant)
	if f.Tenant != "" {
		add("tenant_header", f.TenantHeader)
	}
	add("error", f.ErrorText)
	add("cause", f.Cause)
	if !f.AddedFrom.IsZero() {
		add("from", f.AddedFrom.UTC().Format(time.RFC3339))
	}
	if !f.AddedBefore.IsZero() {
		add("before", f.AddedBefore.UTC().Format(time.RFC3339))
	}
	for _, id := range f.IDs[:min(len(f.IDs), maxAuditedIDs)] {
		parts = append(parts, cmp.Or(names[id], id.String()))
	}
	if more := len(f.IDs) - maxAuditedIDs; more > 0 {
		parts = append(parts, fmt.Sprintf("and %d more", more))
	}
	return strings.Join(parts, " ")
}
