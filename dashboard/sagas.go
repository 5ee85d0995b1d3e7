package dashboard

import (
	"cmp"
	"context"
	"slices"
	"strings"
	"time"

	"github.com/capbus/gocap/operator"
	"github.com/capbus/gocap/saga/sagastate"
)

// maxCauses keeps the list of sagas within reach below their causes.
const maxCauses = 10

type sagasPage struct {
	Sagas    []*sagastate.Saga
	Statuses []sagastate.Status
	Next     string
	Causes   []operator.SagaCause
	// MoreCauses means that some causes are left out, and MoreSagas that counts are lower bounds.
	MoreCauses, MoreSagas bool
}

func (d *Dashboard) sagas(ctx context.Context, r *request) error {
	name, id := strings.TrimSpace(r.Form.Get("name")), r.Form.Get("id")
	if id != "" && name == "" {
		return badRequest("an id is unique only within a saga's name, so give both")
	} else if id != "" {
		return r.redirect(r.link("saga", "name", name, "id", id))
	}
	f := operator.SagaFilter{Name: name, Status: sagastate.Status(r.Form.Get("status")), After: r.Form.Get("after"), Limit: pageSize + 1}
	sagas, err := r.service.op.Sagas(ctx, f)
	if err != nil {
		return err
	}
	p := sagasPage{Sagas: sagas, Statuses: sagastate.Statuses()}
	if len(sagas) > pageSize {
		p.Sagas = sagas[:pageSize]
		p.Next = sagas[pageSize-1].Run
	}
	if f.After == "" && (f.Status == "" || f.Status == sagastate.NeedsAttention) {
		if p.Causes, p.MoreSagas, err = r.service.op.SagaCauses(ctx, name); err != nil {
			return err
		}
		if p.MoreCauses = len(p.Causes) > maxCauses; p.MoreCauses {
			p.Causes = p.Causes[:maxCauses]
		}
	}
	return render(d, r, "sagas", p)
}

type sagaPage struct {
	*sagastate.Saga

	Took     time.Duration
	Timeline []timelineRow
	Shown    body
}

// CanRetry reports whether a call needs attention. A retry does not settle a conflict.
func (p sagaPage) CanRetry() bool {
	return slices.ContainsFunc(p.Timeline, func(row timelineRow) bool { return row.Stuck })
}

// CanAbort reports whether the saga is still going forward.
func (p sagaPage) CanAbort() bool {
	return p.Reason == "" && slices.ContainsFunc(p.Steps, func(s sagastate.Step) bool { return s.InFlight() != nil })
}

// CanResolve reports whether resolving the step of Conflicts[i] would apply to that conflict,
// instead of to the step's call or to an earlier conflict.
func (p sagaPage) CanResolve(i int) bool {
	step := p.Conflicts[i].Step
	return !slices.ContainsFunc(p.Timeline, func(row timelineRow) bool { return row.Stuck && row.Step == step }) &&
		slices.IndexFunc(p.Conflicts, func(c sagastate.Conflict) bool { return !c.Resolved && c.Step == step }) == i
}

// timelineRow is a call, or a step without one. Left and Width are percentages.
type timelineRow struct {
	sagastate.Call

	Step, State string
	Took        time.Duration
	Left, Width float64
}

func (d *Dashboard) saga(ctx context.Context, r *request) error {
	s, err := r.service.op.Saga(ctx, r.Form.Get("name"), r.Form.Get("id"))
	if err != nil {
		return err
	}
	now := time.Now().Truncate(time.Millisecond)
	data := &operator.Message{Service: r.service.Name, MessageID: s.Run, Topic: "saga." + s.Name, Body: s.Data}
	p := sagaPage{Saga: s, Took: cmp.Or(s.EndedAt, now).Sub(s.StartedAt), Shown: d.content(ctx, r, data).Shown}
	percent := func(part time.Duration) float64 { return 99 * float64(max(part, 0)) / float64(max(p.Took, 1)) }
	for _, step := range s.Steps {
		if len(step.Calls) == 0 {
			p.Timeline = append(p.Timeline, timelineRow{Step: step.Name, State: "not started"})
		}
		for _, c := range step.Calls {
			row := timelineRow{Call: c, Step: step.Name, State: c.State(), Took: cmp.Or(c.EndedAt, now).Sub(c.StartedAt)}
			row.Left = percent(c.StartedAt.Sub(s.StartedAt))
			row.Width = percent(row.Took) + 1
			p.Timeline = append(p.Timeline, row)
		}
	}
	return render(d, r, "saga", p)
}
