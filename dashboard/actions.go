package dashboard

import (
	"cmp"
	"context"
	"net/url"
	"strconv"
	"strings"
	"time"

	"github.com/capbus/gocap/operator"
)

type bulkFunc func(context.Context, operator.Filter, operator.Bulk) (operator.Result, error)

// bulkChange is an action on the messages or sagas that a request selects.
type bulkChange func(context.Context, operator.Bulk) (operator.Result, error)

// parseBulkChange accepts the parameters of the action's filter, and those in others.
func parseBulkChange(op *operator.Operator, r *request, others ...string) (bulkChange, error) {
	allowOnly := func(names ...string) error {
		for name := range query(r.Form).without(append(others, "lang", "service")...).without(names...) {
			return badRequest("unknown parameter %.50q", name)
		}
		return nil
	}
	if r.action() == operator.ActionUnpark {
		group := r.Form.Get("group")
		return func(ctx context.Context, b operator.Bulk) (operator.Result, error) {
			return op.RetryAllParked(ctx, group, b)
		}, allowOnly("group")
	}
	if r.action() == operator.ActionRemoveSubscription {
		id := r.subscription()
		return func(ctx context.Context, b operator.Bulk) (operator.Result, error) {
			removal, err := op.RemoveSubscription(ctx, id, operator.RemoveOptions{DryRun: b.DryRun, Progress: b.Progress})
			return removal.Result, err
		}, allowOnly("group", "subscriber")
	}
	if r.action() == operator.ActionRetrySagas {
		name, cause := r.Form.Get("name"), r.Form.Get("cause")
		return func(ctx context.Context, b operator.Bulk) (operator.Result, error) {
			return op.RetrySagas(ctx, name, cause, b)
		}, allowOnly("name", "cause")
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
	case operator.ActionRunNow:
		return op.RunNowMatching, nil
	case operator.ActionGiveUp:
		return op.GiveUpMatching, nil
	case operator.ActionErase:
		return op.EraseMatching, nil
	}
	return nil, badRequest("unknown action %.50q", a)
}

func (r *request) action() operator.Action { return operator.Action(r.Form.Get("action")) }

func (r *request) includesOvertaken() bool { return r.Form.Get("overtaken") == "yes" }

// apply is the only route that changes anything.
func (d *Dashboard) apply(ctx context.Context, r *request) (err error) {
	op, group := r.service.op.As(cmp.Or(r.user.Name, "unnamed user")+" (dashboard)"), r.Form.Get("group")
	if err := r.trimReasons(); err != nil {
		return err
	}
	var result operator.Result
	next := r.link("subscriptions")
	name := r.Form.Get("name")
	id := r.Form.Get("id")
	switch a := r.action(); {
	case a == operator.ActionPause:
		result, err = op.Pause(ctx, group, operator.PauseOptions{Reason: r.Form.Get("reason")})
	case a == operator.ActionPauseSubscription:
		result, err = op.PauseSubscription(ctx, r.subscription(), operator.PauseOptions{Reason: r.Form.Get("reason")})
	case a == operator.ActionResumeSubscription:
		result, err = op.ResumeSubscription(ctx, r.subscription())
	case a == operator.ActionSetWorkers:
		result, err = r.setWorkers(ctx, op)
		if r.noteMistake(err) {
			return d.confirmWorkers(ctx, r)
		}
	case a == operator.ActionRestoreWorkers:
		result, err = op.RestoreWorkers(ctx, r.subscription())
	case a == operator.ActionEdit:
		return d.applyEdit(ctx, r, op)
	case a == operator.ActionResume:
		result, err = op.Resume(ctx, group)
	case a == operator.ActionRetrySaga:
		result, err = op.RetrySaga(ctx, name, id)
		next = r.link("saga", "name", name, "id", id)
	case a == operator.ActionResolveSaga:
		result, err = op.ResolveSaga(ctx, name, id, r.Form.Get("step"), r.Form.Get("note"))
		next = r.link("saga", "name", name, "id", id)
	case a == operator.ActionAbortSaga:
		result, err = op.AbortSaga(ctx, name, id, r.Form.Get("reason"))
		next = r.link("saga", "name", name, "id", id)
	case a == operator.ActionRunSchedule:
		result, err = op.RunSchedule(ctx, r.schedule())
		next = r.link("schedules")
	case a == operator.ActionPauseSchedule:
		result, err = op.PauseSchedule(ctx, r.schedule(), r.Form.Get("reason"))
		next = r.link("schedules")
	case a == operator.ActionResumeSchedule:
		result, err = op.ResumeSchedule(ctx, r.schedule())
		next = r.link("schedules")
	case a == operator.ActionUnpark && !r.Form.Has("most"):
		result, err = op.RetryParked(ctx, group, r.Form.Get("message_id"))
		next = r.link("parked", "group", group)
	case (a == operator.ActionRetry || a == operator.ActionRunNow) && r.Form.Has("id") && !r.Form.Has("most"):
		f, filterErr := parseFilter(r.Form, "action")
		if filterErr != nil {
			return filterErr
		}
		if f.Tenant != "" {
			return badRequest("a filter by tenant needs the parameter most")
		}
		o := d.runNamed(ctx, op, a, f)
		if o.running {
			return d.showResult(ctx, r, o.result)
		}
		result = o.result
		err = o.err
		if err == nil && result.Done == 0 && result.Overtaken > 0 {
			return r.redirect(query(r.Form).Link("confirm"))
		}
		next = r.link("message", "box", f.Box.String(), "id", id)
	default:
		return d.applyBulk(ctx, r, op)
	}
	if err != nil {
		return err
	}
	if result.Refused > 0 || result.AuditError != "" {
		return d.showResult(ctx, r, result)
	}
	return r.redirect(cmp.Or(r.via, next))
}

// trimReasons refuses a blank text for the audit log. The forms check that too, and show the mistake.
func (r *request) trimReasons() error {
	for _, name := range []string{"reason", "note"} {
		if !r.Form.Has(name) {
			continue
		}
		text := strings.TrimSpace(r.Form.Get(name))
		if text == "" {
			return badRequest("the %s must not be blank", name)
		}
		r.Form.Set(name, text)
	}
	return nil
}

// applyBulk changes the messages or sagas that the user has confirmed, unless they have changed since.
// It replies once the change has an audit entry, or else when the change has finished.
func (d *Dashboard) applyBulk(ctx context.Context, r *request, op *operator.Operator) error {
	run, err := parseBulkChange(op.WithAuditWait(auditWait), r, "action", "most", "through", "repeat_effects", "for_group", "overtaken")
	if err != nil {
		return err
	}
	b := operator.Bulk{ConfirmReplay: r.Form.Get("repeat_effects") == "yes", ForGroup: r.Form.Get("for_group"), Through: r.Form.Get("through")}
	b.ConfirmOvertaken = r.includesOvertaken()
	if limit := r.Form.Get("most"); limit != "all" {
		if b.Most, err = strconv.Atoi(limit); err != nil || b.Most < 1 {
			return badRequest(`most must be the confirmed number of messages, or "all"`)
		}
	}
	o := d.detach(ctx, run, b, 0)
	if o.err != nil {
		return o.err
	}
	return d.showResult(ctx, r, o.result)
}

func (d *Dashboard) showResult(ctx context.Context, r *request, result operator.Result) error {
	var filter query
	if r.action() == operator.ActionRetry && !r.Form.Has("id") {
		filter = query(r.Form).without("action", "most", "through", "overtaken", "lang")
		filter["box"] = []string{cmp.Or(filter.Get("box"), operator.Received.String())} // so that it is never empty
	}
	if result.AuditError == "" {
		return r.redirect(r.link("change", "id", result.AuditID, "expected", r.Form.Get("most"), "filter", url.Values(filter).Encode(),
			"box", r.Form.Get("box"), "group", r.Form.Get("group"), "subscriber", r.Form.Get("subscriber"), "via", r.via))
	}
	p := changePage{Time: time.Now(), Actor: r.user.Name, Action: r.action(), Result: result, Finished: true}
	_ = p.addRefusals(ctx, r, filter) // the change is made, so its numbers must be shown
	return render(d, r, "change", p)
}
