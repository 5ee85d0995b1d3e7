package dashboard

import (
	"cmp"
	"context"
	"encoding/base64"
	"errors"
	"net/http"

	"github.com/capbus/gocap/internal/util/textdiff"
	"github.com/capbus/gocap/operator"
)

type editPage struct {
	Message   *operator.Message
	Digest    string
	Text      string
	Problem   string
	Refused   bool            // the page has the Problem, and leads back to the editor
	Diff      []textdiff.Part // set if the page asks for confirmation
	Overtaken overtakenList   // has the message if its retry needs a confirmation of its own
	Search    string          // the parameter that waits on, while Overtaken is not known yet
}

// Encoded returns the text in a form that no browser changes.
func (p editPage) Encoded() string { return base64.RawURLEncoding.EncodeToString([]byte(p.Text)) }

// checkEditable returns why the dashboard does not offer to edit a message, or nil.
func (d *Dashboard) checkEditable(c content) error {
	switch err := c.CheckEditable(); {
	case !d.cfg.AllowEdit:
		return &statusError{http.StatusForbidden, "editing is turned off; see Config.AllowEdit"}
	case c.Shown.Hidden:
		return &statusError{http.StatusForbidden, "the body is hidden"}
	case err != nil:
		return &statusError{http.StatusConflict, "nothing was changed: " + err.Error()}
	case c.SubscriptionGone:
		return &statusError{http.StatusConflict, "nothing was changed: " + operator.ErrSubscriptionGone.Error()}
	case c.Shown.Format == "hex" || c.Shown.Truncated:
		return &statusError{http.StatusConflict, "the body is binary or too long for this page; use gocap edit"}
	}
	return nil
}

// readEdit returns the message of a request, and the edit in its form. If the message has stopped being editable since
// the form was opened, it returns both with the reason, so that the text can be kept.
func (d *Dashboard) readEdit(ctx context.Context, r *request) (m *operator.Message, e operator.Edit, err error) {
	if m, err = r.service.op.Read(ctx, operator.Received, r.Form.Get("id")); err != nil {
		return nil, e, err
	}
	refusal := d.checkEditable(d.content(ctx, r, m))
	if status, ok := errors.AsType[*statusError](refusal); ok && (status.Status != http.StatusConflict || r.Method != http.MethodPost) {
		return nil, e, refusal
	}
	e.Digest = r.Form.Get("digest")
	e.ConfirmOvertaken = r.includesOvertaken()
	switch {
	case r.Method != http.MethodPost:
		e = operator.Edit{Digest: m.BodyDigest(), Body: m.Body}
	case r.Form.Has("text"):
		e.Body = []byte(textdiff.RestoreLineEnds(string(m.Body), r.Form.Get("text")))
	default:
		if e.Body, err = base64.RawURLEncoding.DecodeString(r.Form.Get("body")); err != nil || !r.Form.Has("body") {
			return nil, e, cmp.Or(refusal, badRequest("the parameter body must be the new body in base64"))
		}
	}
	return m, e, refusal
}

// edit shows the editor, or the difference of the text that it has sent. It changes nothing.
func (d *Dashboard) edit(ctx context.Context, r *request) error {
	m, e, err := d.readEdit(ctx, r)
	if m == nil {
		return err
	}
	p := editPage{Message: m, Digest: e.Digest, Text: string(e.Body)}
	if err != nil {
		p.Problem = err.Error()
		return renderStatus(d, r, http.StatusConflict, "edit", p)
	}
	switch err := e.Check(m); {
	case !r.Form.Has("text") && !r.Form.Has("search"):
	case errors.Is(err, operator.ErrChanged):
		return d.refuseEdit(r, m, e, "nothing was changed: somebody else has edited the message meanwhile")
	case err != nil:
		p.Problem = err.Error()
		return renderStatus(d, r, http.StatusBadRequest, "edit", p)
	default:
		p.Diff = textdiff.Summary(string(m.Body), p.Text)
		if err := d.checkEditOrder(ctx, r, e, &p); err != nil {
			return err
		}
	}
	return render(d, r, "edit", p)
}

// refuseEdit says why an edit was not made, and leads back to its text. The editor gets the digest of the current
// body, because it shows the difference to that one before it asks again.
func (d *Dashboard) refuseEdit(r *request, m *operator.Message, e operator.Edit, why string) error {
	return renderStatus(d, r, http.StatusConflict, "edit", editPage{Message: m, Digest: m.BodyDigest(), Text: string(e.Body), Problem: why, Refused: true})
}

// checkEditOrder sets the page's Overtaken or Search.
func (d *Dashboard) checkEditOrder(ctx context.Context, r *request, e operator.Edit, p *editPage) error {
	e.DryRun = true
	e.ConfirmOvertaken = false
	id := p.Message.ID
	planned, search, err := d.awaitSearch(ctx, r, query{"service": {r.serviceName()}, "id": {id}}, func(ctx context.Context) (operator.Result, error) {
		return r.service.op.EditAndRetry(ctx, id, e)
	})
	if err != nil {
		return err
	}
	p.Search = search
	p.Overtaken, err = r.shortList(ctx, planned.Overtaken, planned.Refusals, nil)
	return err
}

// applyEdit is detached like the retry of one message.
func (d *Dashboard) applyEdit(ctx context.Context, r *request, op *operator.Operator) error {
	m, e, err := d.readEdit(ctx, r)
	if m == nil {
		return err
	}
	if err != nil {
		return d.refuseEdit(r, m, e, err.Error())
	}
	run := func(ctx context.Context, b operator.Bulk) (operator.Result, error) {
		reported := e
		reported.Progress = b.Progress
		return op.EditAndRetry(ctx, m.ID, reported)
	}
	switch s := d.detach(ctx, run, operator.Bulk{}, retryWait); {
	case s.err != nil:
		return s.err
	case !s.running && len(s.result.Refusals) > 0:
		return d.refuseEdit(r, m, e, "nothing was changed: "+s.result.Refusals[0].Why)
	case s.running, s.result.AuditError != "":
		return d.showResult(ctx, r, s.result)
	}
	return r.redirect(cmp.Or(r.via, r.link("message", "box", operator.Received.String(), "id", m.ID)))
}
