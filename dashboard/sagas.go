package dashboard

import (
	"cmp"
	"context"
	"strings"
	"time"

	"github.com/capbus/gocap/operator"
	"github.com/capbus/gocap/saga/sagastate"
)

type sagasPage struct {
	Sagas    []*sagastate.Saga
	Statuses []sagastate.Status
	Next     string
}

func (d *Dashboard) sagas(ctx context.Context, r *request) error {
	name, id := strings.TrimSpace(r.Form.Get("name")), r.Form.Get("id")
	if id != "" && name == "" {
		return badRequest("an id is unique only within a saga's name, so give both")
	} else if id != "" {
		return r.redirect(link("saga", "name", name, "id", id))
	}
	sagas, err := d.op.Sagas(ctx, operator.SagaFilter{Name: name, Status: sagastate.Status(r.Form.Get("status")), After: r.Form.Get("after"), Limit: pageSize + 1})
	if err != nil {
		return err
	}
	p := sagasPage{Sagas: sagas, Statuses: sagastate.Statuses()}
	if len(sagas) > pageSize {
		p.Sagas, p.Next = sagas[:pageSize], sagas[pageSize-1].Run
	}
	return render(d, r, "sagas", p)
}

type sagaPage struct {
	*sagastate.Saga

	Took     time.Duration
	Timeline []timelineRow
	Shown    body
}

// timelineRow is a call, or a step without one. Left and Width are percentages.
type timelineRow struct {
	sagastate.Call

	Step, State string
	Took        time.Duration
	Left, Width float64
}

func (d *Dashboard) saga(ctx context.Context, r *request) error {
	s, err := d.op.Saga(ctx, r.Form.Get("name"), r.Form.Get("id"))
	if err != nil {
		return err
	}
	now := time.Now().Truncate(time.Millisecond)
	data := &operator.Message{MessageID: s.Run, Topic: "saga." + s.Name, Body: s.Data}
	p := sagaPage{Saga: s, Took: cmp.Or(s.EndedAt, now).Sub(s.StartedAt), Shown: d.content(r, data).Shown}
	percent := func(part time.Duration) float64 { return 99 * float64(max(part, 0)) / float64(max(p.Took, 1)) }
	for _, step := range s.Steps {
		if len(step.Calls) == 0 {
			p.Timeline = append(p.Timeline, timelineRow{Step: step.Name, State: "not started"})
		}
		for _, c := range step.Calls {
			row := timelineRow{Call: c, Step: step.Name, State: c.State(), Took: cmp.Or(c.EndedAt, now).Sub(c.StartedAt)}
			row.Left, row.Width = percent(c.StartedAt.Sub(s.StartedAt)), percent(row.Took)+1
			p.Timeline = append(p.Timeline, row)
		}
	}
	return render(d, r, "saga", p)
}
