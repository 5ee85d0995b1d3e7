package monitor

import (
	"context"
	"fmt"
	"log/slog"
	"slices"
	"sync"
	"time"

	"github.com/capbus/gocap"
	"github.com/capbus/gocap/internal/backoff"
	"github.com/capbus/gocap/internal/clip"
	"github.com/capbus/gocap/operator"
	"github.com/capbus/gocap/storage"
	"github.com/capbus/gocap/transport"
)

const storageWarning = "the database weakens a guarantee"

// AdviseOnStorage warns of what the storage's last check has found. A warning ends with its cause.
func (m *Monitor) AdviseOnStorage() {
	auditor, ok := storage.As[storage.Auditor](m.Options.Storage)
	if !ok {
		return
	}
	risks := auditor.Risks()
	m.storageRisks.Store(&risks)
	for _, risk := range m.logged.add(risks) {
		m.Log.Log.Warn(storageWarning, slog.String("risk", risk))
	}
}

// advice returns the warnings about the storage and about the application's usage.
func (m *Monitor) advice() (notes []string) {
	if risks := m.storageRisks.Load(); risks != nil {
		for _, risk := range *risks {
			notes = append(notes, storageWarning+" [risk="+risk+"]")
		}
	}
	if m.clockIsBehind() {
		notes = append(notes, clockWarning)
	}
	return append(notes, m.Advice.All()...)
}

// auditTransport adds the broker's unsafe settings to the notes, and its losses to the reasons.
func (m *Monitor) auditTransport(ctx context.Context, h *gocap.Health) {
	auditor, ok := transport.As[transport.Auditor](m.Options.Transport)
	if !ok {
		return
	}
	findings, err := m.probes.audit.ask(ctx, func(ctx context.Context) (transport.Findings, error) {
		return auditor.Audit(ctx), nil
	})
	if err != nil {
		h.Notes = append(h.Notes, "the broker's durability could not be checked: "+errText(err))
	}
	m.logRisks(ctx, findings.Risks)
	h.Notes = append(h.Notes, findings.Risks...)
	h.Reasons = append(h.Reasons, findings.Losses...)
}

const (
	// The second audit follows soon, because queues and connections appear only after the start.
	secondAudit   = 30 * time.Second
	auditInterval = 5 * time.Minute
	auditTimeout  = time.Minute
	// maxLogged bounds the findings that are remembered as logged.
	maxLogged = 1000
	// maxNoteBytes bounds a note in the description, which every other instance reads.
	maxNoteBytes = 1000
)

// audit inspects the broker and the database until ctx ends, so that no finding depends on a call of Health.
func (r *Reporter) audit(ctx context.Context) {
	m := r.monitor
	auditor, audits := transport.As[transport.Auditor](m.Options.Transport)
	for round, wait := 0, secondAudit; ; round, wait = round+1, auditInterval {
		if audits {
			m.Log.Guard(ctx, "Audit", func() { r.auditOnce(ctx, auditor) })
		}
		if round != 1 { // the second audit is for the broker
			m.checkClock(ctx)
		}
		if !backoff.Sleep(ctx, wait) {
			return
		}
		if _, ok := storage.As[storage.Auditor](r.store); ok && wait == auditInterval {
			_ = m.checkStorage(ctx) // it updates the risks, and the engines report an outage
		}
	}
}

func (r *Reporter) auditOnce(ctx context.Context, auditor transport.Auditor) {
	bounded, cancel := context.WithTimeout(ctx, auditTimeout)
	defer cancel()
	found := auditor.Audit(bounded)
	if ctx.Err() != nil {
		return
	}
	r.findings.Store(&found)
	r.monitor.logRisks(ctx, found.Risks)
	// Not every transport logs its losses. Health does not, because a growing loss has a new text each time.
	for _, loss := range r.monitor.logged.add(found.Losses) {
		r.log.Log.LogAttrs(ctx, slog.LevelError, "the audit of the broker has found a loss", slog.String("loss", loss))
	}
}

// audited returns the result of the last audit in the background.
func (r *Reporter) audited() transport.Findings {
	if found := r.findings.Load(); found != nil {
		return *found
	}
	return transport.Findings{}
}

// logRisks logs those that are new.
func (m *Monitor) logRisks(ctx context.Context, risks []string) {
	for _, risk := range m.logged.add(risks) {
		m.Log.Log.LogAttrs(ctx, slog.LevelWarn, "the broker weakens a guarantee", slog.String("risk", risk))
	}
}

// loggedTexts is safe for concurrent use.
type loggedTexts struct {
	mu    sync.Mutex
	texts []string
}

// add returns the texts that are new.
func (l *loggedTexts) add(texts []string) (added []string) {
	l.mu.Lock()
	defer l.mu.Unlock()
	for _, text := range texts {
		if !slices.Contains(l.texts, text) {
			l.texts, added = append(l.texts, text), append(added, text)
		}
	}
	l.texts = l.texts[max(0, len(l.texts)-maxLogged):]
	return added
}

// warnings returns operator.Instance.Notes. It leaves out the notes of Health that an operator can
// derive from the tables.
func (r *Reporter) warnings() []string {
	notes := slices.Concat(r.audited().Risks, r.e.Consumer.Warnings(), r.monitor.advice())
	if more := len(notes) - (operator.MaxNotes - 1); more > 1 {
		notes = append(notes[:operator.MaxNotes-1], fmt.Sprintf("%d more warnings are in the instance's log", more))
	}
	for i, note := range notes {
		notes[i] = clip.Text(note, maxNoteBytes)
	}
	return notes
}
