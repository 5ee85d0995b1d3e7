package dashboard

import (
	"context"
	"errors"
	"slices"
	"time"

	"github.com/capbus/gocap/operator"
)

// retryWait is how long the retry of one message may keep its request waiting. It exceeds the time for which
// a retry blocks its key on PostgreSQL.
const retryWait = 1500 * time.Millisecond

// auditWait is how long a bulk change that has lost its database waits to record how far it has come.
const auditWait = time.Hour

// changeState is what a request knows of its change.
type changeState struct {
	result  operator.Result
	err     error
	running bool // the audit log will have the rest
}

// detach starts a change that outlives its request. Once the change has an audit entry, it waits for its end only for the given time.
func (d *Dashboard) detach(ctx context.Context, run bulkChange, b operator.Bulk, wait time.Duration) changeState {
	first := make(chan changeState, 1)
	last := make(chan changeState, 1)
	report := func(s changeState) {
		select {
		case first <- s:
		default:
		}
	}
	b.Progress = operator.ProgressFunc(func(soFar operator.Result) {
		if soFar.AuditID != "" {
			report(changeState{result: soFar, running: true})
		}
	})
	err := d.jobs.start(ctx, func(ctx context.Context) {
		var s changeState
		s.result, s.err = run(ctx, b)
		report(s)
		last <- s
	})
	if err != nil {
		return changeState{err: err}
	}
	var s changeState
	select {
	case s = <-first:
	case <-ctx.Done():
		return changeState{err: errors.New("the change is still running; check the messages before repeating it")}
	}
	if wait > 0 {
		select {
		case s = <-last:
		case <-time.After(wait):
		}
	}
	return s
}

// runNamed retries or runs the messages in f.IDs. A retry may have to search millions of later messages, so it is detached.
func (d *Dashboard) runNamed(ctx context.Context, op *operator.Operator, a operator.Action, f operator.Filter) (s changeState) {
	ids := make([]string, len(f.IDs))
	for i, id := range f.IDs {
		ids[i] = id.String()
	}
	if a == operator.ActionRunNow {
		s.result, s.err = op.RunNow(ctx, f.Box, ids...)
		return s
	}
	failed := operator.Filter{Box: f.Box, IDs: f.IDs, States: []operator.State{operator.Failed}}
	l, err := op.List(ctx, failed, operator.Page{Limit: len(ids)})
	if err != nil {
		return changeState{err: err}
	}
	retriable := func(m *operator.Message) bool { return !m.Erased }
	if len(ids) != 1 || !slices.ContainsFunc(l.Messages, retriable) { // only Retry says why it passes over a message
		s.result, s.err = op.Retry(ctx, f.Box, ids...)
		return s
	}
	run := func(ctx context.Context, b operator.Bulk) (operator.Result, error) {
		return op.RetryMatching(ctx, failed, b)
	}
	return d.detach(ctx, run, operator.Bulk{}, retryWait)
}
