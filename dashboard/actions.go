package dashboard

import (
	"cmp"
	"context"
	"errors"
	"strconv"
	"time"

	"github.com/capbus/gocap/operator"
)

// previewTime is how long a confirmation page counts before it shows a lower bound.
const previewTime = 80 * time.Millisecond

type bulkFunc func(context.Context, operator.Filter, operator.Bulk) (operator.Result, error)

// bulkChange is an action on the messages or sagas that a request selects.
type bulkChange func(context.Context, operator.Bulk) (operator.Result, error)

// parseBulkChange accepts the parameters of the action's filter, and those in others.
func parseBulkChange(op *operator.Operator, r *request, others ...string) (bulkChange, error) {
	if r.action() == operator.ActionRetrySagas {
		for name := range query(r.Form).without(append(others, "name", "cause", "lang")...) {
			return nil, badRequest("unknown parameter %.50q", name)
		}
		name, cause := r.Form.Get("name"), r.Form.Get("cause")
		return func(ctx context.Context, b operator.Bulk) (operator.Result, error) {
			return op.RetrySagas(ctx, name, cause, b)
		}, nil
	}
	f, filterErr := parseFilter(r.Form, others...)
	run, err := bulkAction(op, r.action())
	return func(ctx context.Context, b operator.Bulk) (operator.Result, error) { return run(ctx, f, b) }, cmp.Or(filterErr, err)
}

func bulkAction(op *operator.Operator, a operator.Action) (bulkFunc, error) {
	switch a {
	case operator.ActionRetry:
		return op.RetryMatching, nil
	case operator.ActionReplay:
		return op.Replay, nil
	case operator.ActionCancel:
		return op.CancelMatching, nil
	case operator.ActionDelete:
		return op.DeleteMatching, nil
	}
	return nil, badRequest("unknown action %.50q", a)
}

func (r *request) action() operator.Action { return operator.Action(r.Form.Get("action")) }

type confirmPage struct {
	operator.Result

	Action  operator.Action
	Partial bool
	Filter  query
}

// confirm counts the messages or sagas that a change would affect.
func (d *Dashboard) confirm(ctx context.Context, r *request) error {
	op, _ := d.scanner(ctx, r)
	run, err := parseBulkChange(op, r, "action", "exact")
	if err != nil {
		return err
	}
	p := confirmPage{Action: r.action(), Filter: query{}}
	for name, values := range r.Form {
		if name != "action" && name != "exact" && name != "lang" && values[0] != "" {
			p.Filter[name] = values
		}
	}
	ctx, stop := context.WithCancel(ctx)
	defer stop()
	exact := r.Form.Has("exact") || p.Action == operator.ActionRetrySagas // all sagas are read before the first report
	start, batches := time.Now(), 0
	p.Result, err = run(ctx, operator.Bulk{DryRun: true, Progress: operator.ProgressFunc(func(operator.Result) {
		if batches++; batches > 1 && time.Since(start) > previewTime && !exact {
			p.Partial = true
			stop()
		}
	})})
	if err != nil && (!p.Partial || !errors.Is(err, context.Canceled)) {
		return err
	}
	return render(d, r, "confirm", p)
}

// apply is the only route that changes anything.
func (d *Dashboard) apply(ctx context.Context, r *request) (err error) {
	op, group := d.op.As(cmp.Or(r.user.Name, "unnamed user")+" (dashboard)"), r.Form.Get("group")
	var result operator.Result
	next, name, id := "subscriptions", r.Form.Get("name"), r.Form.Get("id")
	switch a := r.action(); {
	case a == operator.ActionPause:
		result, err = op.Pause(ctx, group, operator.PauseOptions{Reason: r.Form.Get("reason")})
	case a == operator.ActionResume:
		result, err = op.Resume(ctx, group)
	case a == operator.ActionRetrySaga:
		result, err = op.RetrySaga(ctx, name, id)
		next = link("saga", "name", name, "id", id)
	case a == operator.ActionResolveSaga:
		result, err = op.ResolveSaga(ctx, name, id, r.Form.Get("step"), r.Form.Get("note"))
		next = link("saga", "name", name, "id", id)
	case a == operator.ActionAbortSaga:
		result, err = op.AbortSaga(ctx, name, id, r.Form.Get("reason"))
		next = link("saga", "name", name, "id", id)
	case a == operator.ActionUnpark:
		result, err = op.RetryParked(ctx, group, r.Form.Get("message_id"))
		next = link("parked", "group", group)
	case a == operator.ActionRetry && r.Form.Has("id") && !r.Form.Has("most"):
		f, filterErr := parseFilter(r.Form, "action")
		if filterErr != nil {
			return filterErr
		}
		result, err = op.Retry(ctx, f.Box, r.Form["id"]...)
		next = link("message", "box", f.Box.String(), "id", id)
	default:
		return d.applyBulk(ctx, r, op)
	}
	if err != nil {
		return err
	}
	if result.Refused > 0 || result.AuditError != "" {
		return d.showResult(r, result)
	}
	return r.redirect(next)
}

// applyBulk changes at most the number of messages or sagas that the user has confirmed.
// It replies once the change has an audit entry, or else when the change has finished.
func (d *Dashboard) applyBulk(ctx context.Context, r *request, op *operator.Operator) error {
	run, err := parseBulkChange(op, r, "action", "most", "repeat_effects")
	if err != nil {
		return err
	}
	b := operator.Bulk{ConfirmReplay: r.Form.Get("repeat_effects") == "yes"}
	if limit := r.Form.Get("most"); limit != "all" {
		if b.Most, err = strconv.Atoi(limit); err != nil || b.Most < 1 {
			return badRequest(`most must be the confirmed number of messages, or "all"`)
		}
	}
	type outcome struct {
		result operator.Result
		err    error
	}
	first := make(chan outcome, 1)
	report := func(result operator.Result, err error) {
		select {
		case first <- outcome{result, err}:
		default:
		}
	}
	b.Progress = operator.ProgressFunc(func(soFar operator.Result) {
		if soFar.AuditID != "" {
			report(soFar, nil)
		}
	})
	if err := d.jobs.start(ctx, func(ctx context.Context) { report(run(ctx, b)) }); err != nil {
		return err
	}
	select {
	case o := <-first:
		if o.err != nil {
			return o.err
		}
		return d.showResult(r, o.result)
	case <-ctx.Done():
		return errors.New("the change is still running; check the messages before repeating it")
	}
}

func (d *Dashboard) showResult(r *request, result operator.Result) error {
	if result.AuditError == "" {
		return r.redirect(link("change", "id", result.AuditID, "expected", r.Form.Get("most")))
	}
	return render(d, r, "change", changePage{AuditEntry: operator.AuditEntry{
		Time: time.Now(), Actor: r.user.Name, Action: r.action(), Result: result, Finished: true,
	}})
}
