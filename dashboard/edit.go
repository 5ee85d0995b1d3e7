package dashboard

import (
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
	case c.Shown.Format == "hex" || c.Shown.Truncated:
		return &statusError{http.StatusConflict, "the body is binary or too long for this page; use gocap edit"}
	}
	return nil
}

// readEdit returns the message of a request, and the edit in its form.
func (d *Dashboard) readEdit(ctx context.Context, r *request) (m *operator.Message, e operator.Edit, err error) {
	if m, err = r.service.op.Read(ctx, operator.Received, r.Form.Get("id")); err != nil {
		return nil, e, err
	}
	if err := d.checkEditable(d.content(ctx, r, m)); err != nil {
		return nil, e, err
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
			return nil, e, badRequest("the parameter body must be the new body in base64")
		}
	}
	return m, e, nil
}

// edit shows the editor, or the difference of the text that it has sent. It changes nothing.
func (d *Dashboard) edit(ctx context.Context, r *request) error {
	m, e, err := d.readEdit(ctx, r)
	if err != nil {
		return err
	}
	p := editPage{Message: m, Digest: e.Digest, Text: string(e.Body)}
	switch err := e.Check(m); {
	case !r.Form.Has("text") && !r.Form.Has("search"):
	case errors.Is(err, operator.ErrChanged):
		return &statusError{http.StatusConflict, "nothing was changed: somebody else has edited the message meanwhile"}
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
func (d *Dashboard) applyEdit(ctx context.Context, r *request, op *operator.Operator) changeState {
	m, e, err := d.readEdit(ctx, r)
	if err != nil {
		return changeState{err: err}
	}
	run := func(ctx context.Context, b operator.Bulk) (operator.Result, error) {
		e.Progress = b.Progress
		return op.EditAndRetry(ctx, m.ID, e)
	}
	return d.detach(ctx, run, operator.Bulk{}, retryWait)
}
