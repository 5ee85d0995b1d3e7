package dashboard

import (
	"context"
	"net/http"
	"net/url"
	"slices"
	"strconv"
	"time"

	"github.com/capbus/gocap/operator"
)

type auditPage struct {
	Entries []auditRow
	Next    string
}

type auditRow struct {
	changePage

	Service string
}

func (d *Dashboard) audit(ctx context.Context, r *request) error {
	logs, err := readSelected(ctx, r, func(ctx context.Context, s *service) (rows []auditRow, _ error) {
		entries, err := s.op.Audit(ctx, r.Form.Get("after"), pageSize+1)
		for _, e := range entries {
			rows = append(rows, auditRow{changePage{AuditEntry: e}, s.Name})
		}
		return rows, err
	})
	if err != nil {
		return err
	}
	var p auditPage
	p.Entries, p.Next = mergePages(logs, func(row auditRow) string { return row.ID })
	return render(d, r, "audit", p)
}

type changePage struct {
	operator.AuditEntry

	Expected int       // 0 if unknown
	Outcome  *outcomes // nil unless the change has queued stored messages again
	Skipped  skipped
	// LeftOut has the overtaken messages that were refused, and Included those that were retried.
	LeftOut, Included overtakenList
}

// addRefusals reads the overtaken messages. filter is that of the change, or nil.
func (p *changePage) addRefusals(ctx context.Context, r *request, filter query) (err error) {
	p.Skipped = skippedOf(p.Result)
	if p.LeftOut, err = r.shortList(ctx, p.Result.Overtaken, p.Result.Refusals, nil); err != nil {
		return err
	}
	if rows := p.LeftOut.Rows; len(rows) > 0 && p.LeftOut.Unlisted() == 0 {
		filter = query{"service": {rows[0].Service}, "box": {rows[0].Box}}
		for _, row := range rows {
			filter["id"] = append(filter["id"], row.ID)
		}
	}
	if filter != nil {
		p.LeftOut.Filter = filter
		p.LeftOut.Rows = p.LeftOut.Rows[:min(len(p.LeftOut.Rows), examples)]
	}
	p.Included, err = r.shortList(ctx, p.Result.Overridden, p.Result.Overrides, nil)
	return err
}

// Status is running, finished, refused or interrupted.
func (p changePage) Status() string {
	switch {
	case p.Error != "", !p.Finished && time.Since(p.UpdatedAt) > requestTimeout:
		return "interrupted"
	case !p.Finished:
		return "running"
	case p.Result.Done == 0 && p.Result.Refused > 0:
		return "refused"
	}
	return "finished"
}

// OfSagas reports whether the change concerns sagas instead of messages.
func (p changePage) OfSagas() bool {
	return slices.Contains([]operator.Action{operator.ActionRetrySaga, operator.ActionRetrySagas, operator.ActionResolveSaga, operator.ActionAbortSaga}, p.Action)
}

// Requeues reports whether the change has queued messages again.
func (p changePage) Requeues() bool {
	actions := []operator.Action{operator.ActionRetry, operator.ActionReplay, operator.ActionRequeue, operator.ActionRunNow, operator.ActionUnpark}
	return p.Result.Done > 0 && slices.Contains(actions, p.Action)
}

// change reads the progress from the audit log, so any replica can show it.
func (d *Dashboard) change(ctx context.Context, r *request) error {
	e, found, err := r.service.op.AuditEntry(ctx, r.Form.Get("id"))
	if err != nil {
		return err
	}
	if !found {
		return &statusError{http.StatusNotFound, "the audit log has no such entry"}
	}
	p := changePage{AuditEntry: e}
	p.Expected, _ = strconv.Atoi(r.Form.Get("expected"))
	var filter query
	if values, err := url.ParseQuery(r.Form.Get("filter")); err == nil && len(values) > 0 {
		filter = query(values)
	}
	if err := p.addRefusals(ctx, r, filter); err != nil {
		return err
	}
	if p.Requeues() && e.Action != operator.ActionUnpark && e.Finished {
		p.Outcome = d.outcomes(ctx, r)
	}
	return render(d, r, "change", p)
}
