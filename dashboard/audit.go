package dashboard

import (
	"context"
	"net/http"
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
	LeftOut  leftOut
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
	if p.LeftOut, err = r.leftOutOf(ctx, e.Result); err != nil {
		return err
	}
	if p.Requeues() && e.Action != operator.ActionUnpark && e.Finished {
		p.Outcome = d.outcomes(ctx, r)
	}
	return render(d, r, "change", p)
}
