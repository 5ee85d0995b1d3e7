package dashboard

import (
	"cmp"
	"context"
	"errors"
	"net/http"
	"slices"
	"time"

	"github.com/capbus/gocap/operator"
	"github.com/capbus/gocap/saga/sagastate"
)

// maxCauses keeps the list of sagas within reach below their causes.
const maxCauses = 10

type sagasPage struct {
	Sagas    []sagaRow
	Statuses []sagastate.Status
	Next     string
	Causes   []sagaCause
	// MoreCauses means that some causes are left out.
	MoreCauses bool
}

type sagaRow struct {
	*sagastate.Saga

	Service string
}

type sagaCause struct {
	operator.SagaCause

	Service string
	More    bool // Count is a lower bound
}

func (d *Dashboard) sagas(ctx context.Context, r *request) error {
	name, id := r.Form.Get("name"), r.Form.Get("id")
	if id != "" && name == "" {
		r.noteMistake(badRequest("an id is unique only within a saga's name, so give both"))
	} else if id != "" {
		return r.redirect(r.link("saga", "name", name, "id", id))
	}
	f := operator.SagaFilter{Name: name, Status: sagastate.Status(r.Form.Get("status")), After: r.Form.Get("after"), Limit: pageSize + 1}
	parts, err := readSelected(ctx, r, func(ctx context.Context, s *service) (sagasPage, error) { return s.sagas(ctx, f) })
	if err != nil {
		return err
	}
	p := sagasPage{Statuses: sagastate.Statuses()}
	var lists [][]sagaRow
	for _, part := range parts {
		lists = append(lists, part.Sagas)
		p.Causes = append(p.Causes, part.Causes...)
	}
	p.Sagas, p.Next = mergePages(lists, func(row sagaRow) string { return row.Run })
	slices.SortStableFunc(p.Causes, func(a, b sagaCause) int { return cmp.Compare(b.Count, a.Count) })
	if p.MoreCauses = len(p.Causes) > maxCauses; p.MoreCauses {
		p.Causes = p.Causes[:maxCauses]
	}
	return render(d, r, "sagas", p)
}

// sagas reads the Sagas and the Causes of one service.
func (s *service) sagas(ctx context.Context, f operator.SagaFilter) (p sagasPage, _ error) {
	sagas, err := s.op.Sagas(ctx, f)
	for _, saga := range sagas {
		p.Sagas = append(p.Sagas, sagaRow{saga, s.Name})
	}
	if err != nil || f.After != "" || f.Status != "" && f.Status != sagastate.NeedsAttention {
		return p, err
	}
	causes, more, err := s.op.SagaCauses(ctx, f.Name)
	for _, c := range causes {
		p.Causes = append(p.Causes, sagaCause{c, s.Name, more})
	}
	return p, err
}

// readSaga reads the saga that a request names by its run, or by its name and id.
func (r *request) readSaga(ctx context.Context, s *service) (*sagastate.Saga, error) {
	if r.Form.Has("run") {
		return s.op.SagaOfRun(ctx, r.Form.Get("run"))
	}
	return s.op.Saga(ctx, r.Form.Get("name"), r.Form.Get("id"))
}

// openSaga redirects to the page of a saga in the first service that has it.
func (r *request) openSaga(ctx context.Context) error {
	links, failed := each(ctx, r.services, func(ctx context.Context, s *service) (string, error) {
		saga, err := r.readSaga(ctx, s)
		if err != nil {
			return "", err
		}
		return link("saga", "service", s.Name, "name", saga.Name, "id", saga.ID), nil
	})
	if len(links) > 0 {
		return r.redirect(links[0])
	}
	failed = slices.DeleteFunc(failed, func(e operator.ServiceError) bool { return errors.Is(e.Err, sagastate.ErrNotFound) })
	return cmp.Or[error](r.report(failed), sagaNotInView())
}

func sagaNotInView() error {
	return &statusError{http.StatusNotFound, "no service that could be read has this saga; it is stored by the service that started it, or has ended and was deleted"}
}

type sagaPage struct {
	*sagastate.Saga

	Took     time.Duration
	Timeline []timelineRow
	Shown    body
	// TooLate means that the saga can only go forward.
	TooLate bool
}

// CanRetry reports whether a call needs attention. A retry does not settle a conflict.
func (p sagaPage) CanRetry() bool {
	return slices.ContainsFunc(p.Timeline, func(row timelineRow) bool { return row.Stuck })
}

// GoesForward reports whether the saga has neither ended nor begun to compensate.
func (p sagaPage) GoesForward() bool {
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
	s, err := r.readSaga(ctx, r.service)
	if errors.Is(err, sagastate.ErrNotFound) && r.Form.Has("run") {
		return sagaNotInView()
	} else if err != nil {
		return err
	}
	now := time.Now().Truncate(time.Millisecond)
	data := &operator.Message{Service: r.service.Name, MessageID: s.Run, Topic: "saga." + s.Name, Body: s.Data}
	p := sagaPage{Saga: s, Took: cmp.Or(s.EndedAt, now).Sub(s.StartedAt), Shown: d.content(ctx, r, data).Shown}
	if p.GoesForward() { // after any other error, the abort itself reports the cause
		p.TooLate = errors.Is(r.service.op.CheckAbortSaga(ctx, s), sagastate.ErrTooLate)
	}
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
